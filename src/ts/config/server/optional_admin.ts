/** Keeps an `[Admin]` section that earlier releases skipped from stopping a server that started with them. */
import { createServer } from 'node:net';
import { problemLine } from '../report.js';
import type { AdminSettings, SchedulerConf } from './server_conf.js';

/** Returns `conf`, without its admin port if that is optional and the server cannot listen there. */
export async function withUsableAdmin<Conf extends SchedulerConf & { readonly paxos_port?: number }>(
  conf: Conf,
  warn: (line: string) => void,
): Promise<Conf> {
  const { admin } = conf;
  if (admin?.optional !== true) return conf;
  const is_own_port = admin.port === conf.server.port || admin.port === conf.paxos_port;
  const problem = is_own_port ? 'the server itself needs that port' : await listenProblem(admin);
  if (problem === null) return conf;
  const what = `cannot listen on ${admin.ip}:${admin.port} (${problem}), so there is no admin port, as in earlier releases`;
  warn(problemLine({ file: conf.file, key: 'Admin' }, what, 'give a free address'));
  return { ...conf, admin: null };
}

function listenProblem({ ip, port }: AdminSettings): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy());
    server.once('error', (error) => resolve(error.message));
    server.listen(port, ip, () => server.close(() => resolve(null)));
  });
}

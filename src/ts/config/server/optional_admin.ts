/** Release 0.1.0 skipped an indented or lower-case `[Admin]` section. Such a section must not prevent a start. */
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
  const message = `cannot listen on ${admin.ip}:${admin.port} (${problem}), so there is no admin port, as in release 0.1.0`;
  warn(problemLine({ file: conf.file, key: 'Admin' }, message, 'give a free address'));
  return { ...conf, admin: null };
}

function listenProblem({ ip, port }: AdminSettings): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy());
    server.once('error', (error) => resolve(error.message));
    server.listen(port, ip, () => server.close(() => resolve(null)));
  });
}

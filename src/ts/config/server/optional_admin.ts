/**
 * Lets a server start without its admin port if the `[Admin]` section is indented or in lower case and its address is
 * unavailable.
 *
 * A server file that worked with release 0.1.0 must keep working after an upgrade. That release ignored such a section,
 * so the address in it was never tried and may be in use. `loadStoreConf` and the other loaders mark the admin port as
 * `optional` in this case.
 */
import { createServer } from 'node:net';
import { formatAddress } from '../../common/net/address.js';
import { problemLine } from '../report.js';
import type { AdminSettings, SchedulerConf } from './server_conf.js';

/** Returns `conf`, but with `admin` set to null if the admin port is `optional` and its address is unavailable. */
export async function withoutUnavailableAdminPort<Conf extends SchedulerConf & { readonly paxos_port?: number }>(
  conf: Conf,
  warn: (line: string) => void,
): Promise<Conf> {
  const { admin } = conf;
  if (admin?.optional !== true) return conf;
  const is_own_port = admin.port === conf.server.port || admin.port === conf.paxos_port;
  const problem = is_own_port ? 'the server itself needs that port' : await listenProblem(admin);
  if (problem === null) return conf;
  const message = `cannot listen on ${formatAddress(admin.ip, admin.port)} (${problem}), so there is no admin port, as in release 0.1.0`;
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

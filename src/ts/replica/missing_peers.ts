/** Tells the operator of a replica that is not ready how to start its peers. */
import { readdirSync } from 'node:fs';
import { dirname, extname, join, relative } from 'node:path';
import { formatAddress } from '../common/net/address.js';
import { loadLockConf, loadStoreConf, type ReplicaConf } from '../config/server/server_conf.js';
import type { MissingPeer } from './running_peers.js';

const LOADERS = { store: loadStoreConf, lock: loadLockConf };
/** The search for the peers' configuration files reads at most this many files. */
const FILES_MAX = 200;

type Service = keyof typeof LOADERS;

/** Returns lines for the terminal with the command that starts each peer. `own_file` is this replica's server file. */
export function describeMissingPeers(service: Service, own_file: string, missing: readonly MissingPeer[]): string[] {
  if (missing.length === 0) return [];
  const confs = confsBeside(service, own_file);
  const lines = missing.map(({ replica, address: { ip, port } }) => {
    const file = confs.find(({ server }) => server.bind_ip === ip && server.port === port)?.file;
    const argument = file === undefined ? '<its configuration file>' : shellWord(file);
    return `  replica ${replica} at ${formatAddress(ip, port)}: ${programOf(service)} -c ${argument}`;
  });
  return ['Start the missing replicas, each in its own terminal or with -d:', ...lines];
}

/** Loads the service's configuration files that have the folder and the extension of `file`. */
function confsBeside(service: Service, file: string): ReplicaConf[] {
  const folder = dirname(file);
  return orEmpty(() => readdirSync(folder, { withFileTypes: true }))
    .filter((entry) => (entry.isFile() || entry.isSymbolicLink()) && extname(entry.name) === extname(file))
    .slice(0, FILES_MAX)
    .flatMap(({ name }) => orEmpty(() => [LOADERS[service](join(folder, name), { onWarning: () => undefined })]));
}

/** The folder also holds the files of other programs, and may be unreadable. Neither must stop the server. */
function orEmpty<T>(read: () => T[]): T[] {
  try {
    return read();
  } catch {
    return [];
  }
}

/** Returns the command that started this process, without its arguments. */
function programOf(service: Service): string {
  const { npm_package_name, npm_lifecycle_event } = process.env;
  if (npm_package_name === 'phxqueue' && npm_lifecycle_event === service) return `npm run ${service} --`;
  const [, script = ''] = process.argv;
  const path = relative('.', script);
  return shellWord(path.startsWith('..') || dirname(path) === '.' ? script : path);
}

function shellWord(text: string): string {
  return /^[\w./@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

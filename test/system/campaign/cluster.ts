/** Starts the machines and the stores of a campaign, with the Rust log, TLS and API keys. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { newSecret } from '../../../src/ts/protocol/queues/keys.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { makeCertificates } from '../../support/certificates.js';
import type { Findings } from './findings.js';
import { Disk } from './machines/disk.js';
import { shell } from './machines/namespace.js';
import { CLIENTS, hostOf, Network } from './machines/network.js';
import { compileShim, Shim } from './machines/shim.js';
import { Node } from './node.js';
import { Store } from './store.js';
import { type Credentials, PATIENT } from './workload.js';

const STORE_NODES = 3;

/** The shape of a cluster. */
export interface ClusterOptions {
  readonly stores: 1 | 2;
  /** Whether each store has a spare machine, which a change of members needs. */
  readonly has_spares: boolean;
  /** Whether the second store has one node and no spare machine. */
  readonly is_second_small: boolean;
  /** The `phxqueue` program with which the nodes begin. */
  readonly program: string;
}

/** A running cluster. */
export interface Cluster {
  readonly network: Network;
  readonly stores: readonly Store[];
  /** All machines, including the spare ones. */
  readonly nodes: readonly Node[];
  readonly credentials: Credentials;
  /** Makes a request to a path below `/v1/`, and repeats it until a node answers. */
  request<Reply>(method: string, path: string, body?: object): Promise<Reply>;
}

/** Resolves once all nodes are ready. It adds a function that kills them to `endings`. */
export async function startCluster(
  { stores, has_spares, is_second_small, program }: ClusterOptions,
  findings: Findings,
  endings: (() => Promise<unknown>)[],
): Promise<Cluster> {
  // The images are in memory, so other programs' syncs do not slow the nodes down, and no image is left behind.
  const folder = join(findings.folder, 'machines');
  await shell('mkdir "$1"; mount -t tmpfs tmpfs "$1"', folder);
  const library = join(folder, 'shim.so');
  const store_machines = STORE_NODES + Number(has_spares);
  const length = store_machines + (stores - 1) * (is_second_small ? 1 : store_machines);
  const indexes = Array.from({ length }, (_, index) => index);
  const [network, certificates] = await Promise.all([Network.create(), makeCertificates(folder), compileShim(library)]);
  const hosts = ['127.0.0.1', ...indexes.map(hostOf)];
  const { ca_file } = certificates;
  const { cert_file, key_file } = await certificates.issue('nodes', 'node', { hosts });
  const credentials = { apiKey: newSecret(), tls: { ca: readFileSync(ca_file, 'utf8') }, ca_file };
  const tls_flags = ['--tls-ca', ca_file, '--tls-cert', cert_file, '--tls-key', key_file];
  const args = ['--engine=native', '--history-bytes=16MiB', `--push-allow=${CLIENTS}/32`, ...tls_flags];
  const env = { PHXQUEUE_ADMIN_KEY: credentials.apiKey };

  const nodes: Node[] = [];
  endings.push(() => Promise.all(nodes.map((node) => node.end('SIGKILL'))));
  for (const index of indexes) {
    const path = join(folder, `disk-${index}`);
    const [launcher, disk] = await Promise.all([network.addMachine(index), Disk.create(path)]);
    const node = new Node({ index, launcher, disk, shim: new Shim(library, `${path}.shim`) }, { args, env, findings });
    node.process.program = program;
    nodes.push(node);
  }
  await nodes[0]?.disk.checkPowerCut();

  const urls = nodes.map(({ url }) => url);
  const transport = new Transport(urls, { apiKey: credentials.apiKey, tls: credentials.tls, ...PATIENT });
  const request: Cluster['request'] = (method, path, body) =>
    transport.request(method, `/v1/${path}`, { body, repeatable: true });
  const first = new Store(nodes.slice(0, STORE_NODES), nodes[STORE_NODES], network);
  await first.start(first.members);
  if (stores === 1) return { network, stores: [first], nodes, credentials, request };
  const rest = nodes.slice(store_machines);
  const second = new Store(rest.slice(0, STORE_NODES), rest[STORE_NODES], network, first);
  await request('POST', 'cluster/stores', { addresses: second.members.map(({ address }) => address) });
  await second.start(second.members);
  return { network, stores: [first, second], nodes, credentials, request };
}

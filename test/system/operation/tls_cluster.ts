/** A cluster of `phxqueue serve` with TLS on every port. */
import { readFile } from 'node:fs/promises';
import { get } from 'node:https';
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import { startJoining } from '../../../harness/serve_stores.js';
import { type Client, connect } from '../../../src/ts/index.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { PHXQUEUE, Run, startCluster } from '../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { POLL_MS } from './deployment.js';

/** The nodes are killed after the test. */
export interface TlsCluster {
  readonly nodes: readonly ServeProcess[];
  node(index: number): ServeProcess;
  /** Connects a new client with the default timeouts. The caller must close it. */
  connect(): Promise<Client>;
  /** Waits until `/readyz` succeeds on all nodes at once. */
  ready(): Promise<void>;
}

/** Starts stores of three nodes each, and waits until all nodes are ready. */
export async function deployTls(t: ExecutionContext, stores: 1 | 2): Promise<TlsCluster> {
  const { node: own, ca_file } = await makeCertificates(scratchFolder(t));
  const ca = await readFile(ca_file, 'utf8');
  const args = ['--tls-ca', ca_file, '--tls-cert', own.cert_file, '--tls-key', own.key_file];
  const cluster = await startCluster(t, { nodes: 3, args });
  const { nodes } = cluster;
  t.teardown(() => {
    if (!t.passed) for (const node of nodes) t.log(lastOutput(node));
  });
  if (stores === 2) {
    const added = [await cluster.newNode(), await cluster.newNode(), await cluster.newNode()];
    const access = ['--url', urlOf(cluster.node(0)), '--ca-file', ca_file];
    const addresses = added.map(({ address }) => address).join();
    for (const node of added) startJoining(node, cluster.node(0));
    await new Run(PHXQUEUE, ['cluster', 'stores', 'add', addresses, '--wait', ...access]).succeeded();
  }
  const allReady = async (): Promise<boolean> =>
    (await Promise.all(nodes.map((node) => isReady(node, ca)))).every(Boolean);
  const ready = (): Promise<void> => until('all nodes are ready', allReady, POLL_MS);
  await ready();
  return {
    nodes,
    node: (index) => cluster.node(index),
    connect: () => connect(nodes.map(urlOf), { tls: { ca } }),
    ready,
  };
}

function urlOf({ listen }: ServeProcess): string {
  return `https://${listen}`;
}

function lastOutput({ listen, output }: ServeProcess): string {
  return [`${listen}:`, ...output.slice(-30)].join('\n');
}

function isReady(node: ServeProcess, ca: string): Promise<boolean> {
  if (!node.running) throw new Error(`a node has exited: ${lastOutput(node)}`);
  return new Promise((done) => {
    const options = { ca, signal: AbortSignal.timeout(TEST_TIMEOUT_MS) };
    const call = get(`${urlOf(node)}/readyz`, options, (reply) => done(reply.resume().statusCode === 200));
    call.on('error', () => done(false));
  });
}

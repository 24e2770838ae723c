/** Three nodes with TLS, API keys and adjustable disks, and what an operator can see of them. */
import { readdirSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { freePorts } from '../../harness/free_ports.js';
import { ServeProcess } from '../../harness/serve_cluster.js';
import { withPreloads } from '../../harness/server_process.js';
import { assert } from '../../src/ts/errors.js';
import type { ClusterJson } from '../../src/ts/gateway/cluster/schemas.js';
import { withCleanup, withFolder } from '../common/cleanup.js';
import type { Security } from '../common/secure.js';
import { waitFor } from './waiting.js';

/** The normal delay of a sync. */
export const SYNC_MS = 2;
const NODES = 3;
const REQUEST_MS_MAX = 30_000;
const MEMORY_PROBE = new URL('../results/probe.js', import.meta.url);

/** What all clusters of a run share. */
export interface ClusterSetup {
  readonly security: Security;
  /** The path of the compiled slow_syncs.c. */
  readonly slow_syncs: string;
  /** 0 means no limit. */
  readonly disk_bytes_per_s: number;
}

/** What a node uses. The heap includes buffers. */
export type Resources = Readonly<
  Record<'heap_bytes' | 'rss_bytes' | 'disk_bytes' | 'live_bytes' | 'descriptors', number>
>;

/** The running nodes of one event. */
export class Cluster {
  readonly nodes: ServeProcess[] = [];
  readonly #setup: ClusterSetup;

  private constructor(setup: ClusterSetup) {
    this.#setup = setup;
  }

  /** Calls `use` with a new healthy cluster, and removes it afterwards. */
  static with<T>(setup: ClusterSetup, use: (cluster: Cluster) => Promise<T>): Promise<T> {
    const cluster = new Cluster(setup);
    const kill = (): Promise<unknown> => Promise.all(cluster.nodes.map((node) => node.kill()));
    return withFolder((folder) => withCleanup(kill, () => cluster.#start(folder).then(() => use(cluster))));
  }

  get urls(): string[] {
    return this.nodes.map(({ listen }) => `https://${listen}`);
  }

  setDisk(node: ServeProcess, sync_ms: number, bytes_per_s = this.#setup.disk_bytes_per_s): void {
    // The file is mapped while the node runs, and must not be truncated then.
    writeFileSync(`${node.data}.disk`, Uint32Array.of(1_000 * sync_ms, bytes_per_s), {
      flag: node.running ? 'r+' : 'w',
    });
  }

  liftWriteLimit(): void {
    for (const node of this.nodes) this.setDisk(node, SYNC_MS, 0);
  }

  /** Waits as `until phxqueue cluster status; do sleep 1; done` does against this node. */
  healthy(node: ServeProcess): Promise<void> {
    const isHealthy = async (): Promise<boolean> => {
      if (!node.running) throw new Error(`a node has exited:\n${node.output.slice(-20).join('\n')}`);
      const status: ClusterJson | null = JSON.parse(await this.#get(node, '/v1/cluster').catch(() => 'null'));
      return status?.health.status === 'healthy';
    };
    return waitFor('a healthy cluster', isHealthy, 1_000);
  }

  /** Returns the master of the busiest queue, which is the node that sends most to its peers. */
  async busiestMaster(): Promise<ServeProcess> {
    const sentBytes = async (node: ServeProcess): Promise<number> =>
      sumOf(await this.#get(node, '/metrics'), 'phxqueue_paxos_sent_bytes_total');
    const before = await Promise.all(this.nodes.map(sentBytes));
    await delay(2_000);
    const rises = await Promise.all(this.nodes.map(async (node, at) => (await sentBytes(node)) - Number(before[at])));
    const master = this.nodes[rises.indexOf(Math.max(...rises))];
    assert(master !== undefined, 'one node must have sent most');
    return master;
  }

  /** Measures the nodes in turn, because each pauses for a garbage collection. */
  async resources(): Promise<Resources[]> {
    const all: Resources[] = [];
    for (const node of this.nodes) {
      node.output = node.output.filter((line) => !line.includes('retained_bytes'));
      node.signal('SIGUSR2');
      const memory: { retained_bytes: number; rss_bytes: number } = JSON.parse(await node.logged(/retained_bytes/));
      const page = await this.#get(node, '/metrics');
      all.push({
        heap_bytes: memory.retained_bytes,
        rss_bytes: memory.rss_bytes,
        disk_bytes: sumOf(page, 'phxqueue_log_disk_bytes'),
        live_bytes: sumOf(page, 'phxqueue_log_live_bytes'),
        descriptors: readdirSync(`/proc/${node.pid}/fd`).length,
      });
    }
    return all;
  }

  async #start(folder: string): Promise<void> {
    const env = { ...this.#setup.security.env, ...withPreloads(`--import ${MEMORY_PROBE}`) };
    for (let made = 0; made < NODES; made += 1) {
      const [listen = '', address = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
      const data = join(resolve(folder), `node-${made}`);
      this.nodes.push(
        new ServeProcess(listen, address, data, { env, launcher: [this.#setup.slow_syncs, `${data}.disk`] }),
      );
    }
    // The limit would only delay the creation of the first segments.
    this.liftWriteLimit();
    const flags = ['--require-keys', '--peers', this.nodes.map(({ address }) => address).join()];
    await Promise.all(this.nodes.map((node) => node.start([...flags, '--self', node.address]).ready()));
    await Promise.all(this.nodes.map((node) => this.healthy(node)));
    for (const node of this.nodes) this.setDisk(node, SYNC_MS);
  }

  async #get(node: ServeProcess, path: string): Promise<string> {
    const { apiKey, tls } = this.#setup.security.client;
    const options = {
      ca: tls.ca,
      headers: { authorization: `Bearer ${apiKey}` },
      signal: AbortSignal.timeout(REQUEST_MS_MAX),
    };
    const reply = await new Promise<IncomingMessage>((done, fail) => {
      get(`https://${node.listen}${path}`, options, done).on('error', fail);
    });
    const body = await text(reply);
    if (reply.statusCode !== 200) throw new Error(`GET ${path} has the status ${reply.statusCode}: ${body}`);
    return body;
  }
}

/** Adds up the series of a metric. */
function sumOf(page: string, name: string): number {
  const series = [...page.matchAll(new RegExp(`^${name}\\b.* (\\S+)$`, 'gm'))];
  assert(series.length > 0, `a node must report ${name}`);
  return series.reduce((sum, [, value]) => sum + Number(value), 0);
}

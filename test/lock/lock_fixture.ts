import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { loadLockConf } from '../../src/ts/config/server/server_conf.js';
import { type LockServer, startLockServer } from '../../src/ts/lock/lock_server.js';
import { HOST } from '../paxos/transport/sockets.js';
import { openFastLog } from '../support/fast_log.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';

export const TOPIC_ID = 1000;
export const LOCK_ID = 1;
/** Long timeouts, so that a busy test machine causes no elections or failed proposals. */
const LONG_TIMEOUTS = { lock_paxos_master_lease: 2_000, lock_paxos_propose_timeout_ms: 20_000 };
const POLL_MS = 10;

export interface LockClusterOptions {
  readonly replicas: number;
  readonly groups?: number;
  /** Additional topic settings. */
  readonly topic?: Readonly<Record<string, unknown>>;
}

/**
 * Runs one set of lock server replicas in this process, on loopback and with real files. Cleans up when the test ends.
 */
export class LockCluster {
  readonly folder: string;
  readonly addresses: readonly { readonly ip: string; readonly port: number; readonly paxos_port: number }[];
  /** The replicas' log lines, e.g. `0 WARN ...`. */
  readonly lines: string[] = [];
  readonly fatal: unknown[] = [];
  readonly #servers = new Map<number, LockServer>();

  private constructor(folder: string, ports: readonly number[]) {
    this.folder = folder;
    this.addresses = Array.from({ length: ports.length / 2 }, (_, i) => ({
      ip: HOST,
      port: ports[2 * i] ?? 0,
      paxos_port: ports[2 * i + 1] ?? 0,
    }));
  }

  /** Writes the configuration without starting any replica. */
  static async prepare(t: ExecutionContext, options: LockClusterOptions): Promise<LockCluster> {
    const folder = await mkdtemp(join(tmpdir(), 'phxqueue-lock-'));
    const cluster = new LockCluster(folder, await freePorts(2 * options.replicas));
    t.teardown(async () => {
      await cluster.stopAll((server) => server.close());
      await rm(folder, { recursive: true, force: true });
    });
    await cluster.#writeFiles(options);
    return cluster;
  }

  /** Prepares and starts all replicas; resolves when each knows the master of each group. */
  static async start(t: ExecutionContext, options: LockClusterOptions): Promise<LockCluster> {
    const cluster = await LockCluster.prepare(t, options);
    await cluster.startAll();
    return cluster;
  }

  get global_config_path(): string {
    return join(this.folder, 'global.conf');
  }

  async startAll(): Promise<void> {
    await Promise.all(this.addresses.map((_, i) => this.startOne(i)));
    await this.until('all replicas are ready', () => [...this.#servers.values()].every((server) => server.ready().ok));
  }

  async startOne(replica: number): Promise<LockServer> {
    const server = await startLockServer(loadLockConf(this.confPath(replica)), {
      logger: lineLogger((level, line) => this.lines.push(`${replica} ${level.toUpperCase()} ${line}`)),
      openLog: openFastLog,
      onFatal: (error) => this.fatal.push(error),
    });
    this.#servers.set(replica, server);
    return server;
  }

  server(replica: number): LockServer {
    const server = this.#servers.get(replica);
    if (server === undefined) throw new Error(`replica ${replica} does not run`);
    return server;
  }

  confPath(replica: number): string {
    return join(this.folder, `lock_server.${replica}.conf`);
  }

  /** Stops all replicas as a crash would. */
  async haltAll(): Promise<void> {
    await this.stopAll((server) => server.halt());
  }

  /** Stops one replica as a crash would. */
  async halt(replica: number): Promise<void> {
    const server = this.server(replica);
    this.#servers.delete(replica);
    await server.halt();
  }

  async stopAll(stop: (server: LockServer) => Promise<void>): Promise<void> {
    const servers = [...this.#servers.values()];
    this.#servers.clear();
    await Promise.all(servers.map(stop));
  }

  async metric(replica: number, name: string): Promise<number> {
    const page = await fetch(`http://${HOST}:${this.server(replica).admin_port}/metrics`);
    const line = (await page.text()).split('\n').find((candidate) => candidate.startsWith(`${name} `));
    if (line === undefined) throw new Error(`no metric ${name}`);
    return Number(line.slice(name.length + 1));
  }

  /** Waits until the group has a master, and returns that replica's index. */
  async master(group = 0): Promise<number> {
    let master: number | undefined;
    await this.until('a replica leads', async () => {
      for (const replica of this.#servers.keys()) {
        if ((await this.metric(replica, `phxqueue_lock_master{group="${group}"}`)) === 1) master = replica;
      }
      return master !== undefined;
    });
    return master ?? 0;
  }

  /** Polls until `holds` returns true. Throws with the replicas' logs on timeout. */
  async until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
    while (!(await holds())) {
      if (performance.now() > deadline_ms) throw new Error(`gave up waiting until ${what}\n${this.lines.join('\n')}`);
      await delay(POLL_MS);
    }
  }

  async #writeFiles({ groups = 1, topic }: LockClusterOptions): Promise<void> {
    const path = (name: string): string => join(this.folder, name);
    const json = (name: string, value: unknown): Promise<void> => writeFile(path(name), JSON.stringify(value));
    const info = {
      topic_id: TOPIC_ID,
      topic_name: 'test',
      topic_config_path: path('topic.conf'),
      store_config_path: path('store.conf'),
      lock_config_path: path('lock.conf'),
    };
    await Promise.all([
      json('global.conf', { topic_infos: [info] }),
      json('topic.conf', {
        topic: { topic_id: TOPIC_ID, handle_ids: [1], ...LONG_TIMEOUTS, ...topic },
        queue_infos: [{ queue_info_id: 1, ranges: ['0-9'] }],
        pubs: [{ pub_id: 1, consumer_group_ids: [1], queue_info_ids: [1] }],
        consumer_groups: [{ consumer_group_id: 1 }],
      }),
      json('store.conf', { stores: [{ store_id: 1, addrs: [{ ip: HOST, port: 1, paxos_port: 2 }], scale: 100 }] }),
      json('lock.conf', { locks: [{ lock_id: LOCK_ID, addrs: this.addresses }] }),
      ...this.addresses.map(({ ip, port, paxos_port }, i) => {
        const server = `[Server]\nBindIP = ${ip}\nPort = ${port}\n[Admin]\nPort = 0\n`;
        const data = `DataDirPath = ${path('data')}/${i}\nPhxQueueGlobalConfigPath = ${path('global.conf')}\n`;
        const lock = `[Lock]\nTopic = test\n${data}PaxosPort = ${paxos_port}\nNrGroup = ${groups}\nEngine = portable\n`;
        return writeFile(this.confPath(i), server + lock);
      }),
    ]);
  }
}

import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { freePorts } from '../../harness/free_ports.js';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { loadStoreConf } from '../../src/ts/config/server/server_conf.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { storeFromFiles } from '../../src/ts/store/from_files.js';
import type { ReconciliationReport } from '../../src/ts/store/numbered/reconciliation/report.js';
import { type Store, type StoreOptions, startStore } from '../../src/ts/store/store.js';
import { callJson } from '../../src/ts/store_client/operator/replica_call.js';
import { openFastLog } from '../support/fast_log.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';
import { STORE_ID, TOPIC_ID } from './requests.js';

const HOST = '127.0.0.1';
/** Long timeouts, so that a busy machine does not leave the outcome of an Add unknown. */
const LONG_TIMEOUTS = { store_paxos_master_lease: 1_000, store_paxos_propose_timeout_ms: 10_000 };
const POLL_MS = 10;

/** The configuration of a {@link StoreCluster}. */
export interface StoreClusterOptions {
  readonly replicas: number;
  readonly groups?: number;
  /** The host of each replica; 127.0.0.1 by default. */
  readonly hosts?: readonly string[];
  /** Whether each replica carries RPC and Paxos on one port. */
  readonly shares_port?: boolean;
  /** Additional topic settings. */
  readonly topic?: Readonly<Record<string, unknown>>;
  /** Replaces `queue_infos`, `pubs` or `consumer_groups` of the topic's file. */
  readonly layout?: Readonly<Record<string, unknown>>;
  /** The log engine; portable by default. */
  readonly engine?: 'portable' | 'auto';
  /** Additional lines for the [Store] section. */
  readonly store_keys?: string;
}

interface Address {
  readonly ip: string;
  readonly port: number;
  readonly paxos_port: number;
}

/** The replicas of one store, in this process, on loopback and with real files. Cleaned up when the test ends. */
export class StoreCluster {
  readonly folder: string;
  readonly addresses: readonly Address[];
  /** The log lines of all replicas, each prefixed with the replica's index and the level: `0 WARN ...`. */
  readonly lines: string[] = [];
  readonly fatal: unknown[] = [];
  /** The metrics of each replica since its last start. */
  readonly registries = new Map<number, Registry>();
  readonly #stores = new Map<number, Store>();

  private constructor(folder: string, addresses: readonly Address[]) {
    this.folder = folder;
    this.addresses = addresses;
  }

  /** Writes the configuration and starts nothing. Topic 1000 has queues 0 to 9, pub 1 and consumer group 1. */
  static async prepare(t: ExecutionContext, options: StoreClusterOptions): Promise<StoreCluster> {
    const folder = await mkdtemp(join(tmpdir(), 'phxqueue-store-'));
    const ports = await freePorts(2 * options.replicas);
    const addresses = Array.from({ length: options.replicas }, (_, i) => ({
      ip: options.hosts?.[i] ?? HOST,
      port: ports[2 * i] ?? 0,
      paxos_port: ports[options.shares_port === true ? 2 * i : 2 * i + 1] ?? 0,
    }));
    const cluster = new StoreCluster(folder, addresses);
    t.teardown(async () => {
      await cluster.close();
      await rm(folder, { recursive: true, force: true });
    });
    await cluster.#writeFiles(options);
    return cluster;
  }

  /** Prepares and starts all replicas. Resolves when every replica is ready. */
  static async start(t: ExecutionContext, options: StoreClusterOptions): Promise<StoreCluster> {
    const cluster = await StoreCluster.prepare(t, options);
    await cluster.startAll();
    return cluster;
  }

  async startAll(): Promise<void> {
    await Promise.all(this.addresses.map((_, i) => this.startOne(i)));
    await this.until('all replicas are ready', () => [...this.#stores.values()].every((store) => store.ready().ok));
  }

  async startOne(
    replica: number,
    options: Pick<StoreOptions, 'openLog' | 'registry' | 'initial_level_max'> = {},
  ): Promise<Store> {
    const conf = loadStoreConf(this.confPath(replica));
    const logger = lineLogger((level, line) => this.lines.push(`${replica} ${level.toUpperCase()} ${line}`));
    const { registry = new Registry() } = options;
    this.registries.set(replica, registry);
    const onFatal = (error: unknown): void => void this.fatal.push(error);
    const store = await startStore({
      ...storeFromFiles(conf, logger),
      openLog: openFastLog,
      ...options,
      registry,
      logger,
      onFatal,
    });
    this.#stores.set(replica, store);
    return store;
  }

  store(replica: number): Store {
    const store = this.#stores.get(replica);
    if (store === undefined) throw new Error(`replica ${replica} is not running`);
    return store;
  }

  /** The running store of a cluster with one replica, as a gateway on its thread calls it. */
  readonly ownStore = () => (this.addresses.length === 1 ? this.#stores.get(0)?.direct : undefined);

  confPath(replica: number): string {
    return join(this.folder, `store_server.${replica}.conf`);
  }

  dataFolder(replica: number): string {
    return join(this.folder, 'data', String(replica));
  }

  /** Stops all replicas as a crash would. */
  async haltAll(): Promise<void> {
    const stores = [...this.#stores.values()];
    this.#stores.clear();
    await Promise.all(stores.map((store) => store.halt()));
  }

  async close(): Promise<void> {
    const stores = [...this.#stores.values()];
    this.#stores.clear();
    await Promise.all(stores.map((store) => store.close()));
  }

  /** Polls until `condition` is true. On timeout, it throws an error with `what` and all log lines. */
  async until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
    const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
    while (!(await condition())) {
      if (performance.now() > deadline_ms) throw new Error(`gave up waiting until ${what}\n${this.lines.join('\n')}`);
      await delay(POLL_MS);
    }
  }

  /** Waits until every replica has applied the first AUDIT of each Paxos group, which a master proposes soon after its start. */
  async untilAudited(): Promise<void> {
    const client = new RpcClient();
    await this.until('every Paxos group has applied its first AUDIT', async () => {
      const reports = this.addresses.map((address) => callJson<ReconciliationReport>(client, address, 'Reconcile', ''));
      return (await Promise.all(reports)).every((report) => typeof report !== 'string' && report.not_begun === 0);
    }).finally(() => client.close());
  }

  /** Rewrites the topic's file with these settings and queue ranges. */
  async changeTopic(topic: Readonly<Record<string, unknown>>, ranges = '0-9'): Promise<void> {
    const path = join(this.folder, 'topic.conf');
    await writeFile(path, JSON.stringify(topicFile(topic, ranges)));
  }

  /** Rewrites the topic's file with other `queue_infos`, `pubs` or `consumer_groups`. */
  async changeLayout({ topic, layout }: Pick<StoreClusterOptions, 'topic' | 'layout'>): Promise<void> {
    await writeFile(join(this.folder, 'topic.conf'), JSON.stringify(topicFile(topic, '0-9', layout)));
  }

  /** The sum of a metric's series on one replica. */
  async metric(replica: number, name: string): Promise<number> {
    const page = await fetch(`http://127.0.0.1:${this.store(replica).admin_port}/metrics`);
    const series = (await page.text()).split('\n').filter((line) => line.split(/[ {]/)[0] === name);
    return series.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
  }

  async #writeFiles({ groups, topic, layout, engine, store_keys }: StoreClusterOptions): Promise<void> {
    const path = (name: string): string => join(this.folder, name);
    const json = (name: string, value: unknown): Promise<void> => writeFile(path(name), JSON.stringify(value));
    const pub_ids = layout === undefined ? [1] : [];
    await Promise.all([
      json('global.conf', {
        topic_infos: [
          {
            topic_id: TOPIC_ID,
            topic_name: 'test',
            topic_config_path: path('topic.conf'),
            store_config_path: path('store.conf'),
          },
        ],
      }),
      json('topic.conf', topicFile(topic, '0-9', layout)),
      json('store.conf', { stores: [{ store_id: STORE_ID, addrs: this.addresses, scale: 100, pub_ids }] }),
      ...this.addresses.map(({ ip, port, paxos_port }, i) =>
        writeFile(
          this.confPath(i),
          `[Server]
BindIP = ${ip}
Port = ${port}
PackageName = phxqueue_phxrpc.store
[Store]
Topic = test
DataDirPath = ${this.dataFolder(i)}
PhxQueueGlobalConfigPath = ${path('global.conf')}
PaxosPort = ${paxos_port}
NPaxosIOThread = 3
NGroup = ${groups ?? 1}
Engine = ${engine ?? 'portable'}
${store_keys ?? ''}
[Admin]
Port = 0
`,
        ),
      ),
    ]);
  }
}

function topicFile(
  topic: StoreClusterOptions['topic'],
  ranges: string,
  layout: StoreClusterOptions['layout'] = {},
): unknown {
  return {
    topic: { topic_id: TOPIC_ID, handle_ids: [1, 2], ...LONG_TIMEOUTS, ...topic },
    queue_infos: [{ queue_info_id: 1, ranges: [ranges] }],
    pubs: [{ pub_id: 1, consumer_group_ids: [1], queue_info_ids: [1] }],
    consumer_groups: [{ consumer_group_id: 1 }],
    ...layout,
  };
}

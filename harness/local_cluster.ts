/**
 * A whole deployment on this machine: stores, consumers, lock servers and schedulers as processes of their own on loopback, with
 * configuration, data and logs in one folder. The demonstration, the benchmarks and the cluster tests stand on it.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { assert, PhxError } from '../src/ts/errors.js';
import {
  addressOf,
  type ConsumerPlace,
  HOST,
  type LocalClusterOptions,
  type Places,
  type StorePlace,
  shapesOf,
  writeConfiguration,
  writeConsumers,
  writeStores,
} from './cluster_files.js';
import { freePorts } from './free_ports.js';
import { ServerProcess } from './server_process.js';

export { type LocalClusterOptions, type StoreShape, TOPIC_QUEUES } from './cluster_files.js';

/** How long a server may take until it serves, in milliseconds: machines can be slow, and one that exits is noticed at once. */
export const READY_WITHIN_MS = 120_000;

const POLL_MS = 20;

/**
 * Options of Node.js for servers that have any, the same as in the first lines of their launchers. Requests are short-lived: more room
 * for what is new would take memory for little speed (docs/optimisations.md, "Memory").
 */
export const NODE_ARGS = {
  lock: ['--max-semi-space-size=8'],
  // The heap of a store is so small, and what passes through it so much, that V8 would mark it several times a second. Four threads
  // that mark it, as by default, take the processors from the event loop and the log's writer.
  store: ['--max-semi-space-size=4', '--heap-growing-percent=200', '--v8-pool-size=1'],
} as const;

/** See the head of this file. All servers are counted from 0, each kind for itself. */
export class LocalCluster {
  readonly folder: string;
  readonly stores: readonly ServerProcess[];
  readonly consumers: readonly ServerProcess[];
  readonly locks: readonly ServerProcess[];
  readonly schedulers: readonly ServerProcess[];
  readonly #options: LocalClusterOptions;
  readonly #places: Places;

  private constructor(options: LocalClusterOptions, places: Places) {
    const { folder, onConsumerLine, node_args: more = [] } = options;
    const { stores, consumers, locks, schedulers } = places;
    this.folder = folder;
    this.#options = options;
    this.#places = places;
    this.schedulers = schedulers.map((_, index) => {
      const conf = join('etc', `scheduler_server.${index}.conf`);
      return new ServerProcess({ name: `scheduler ${index}`, launcher: launcher('scheduler_main'), conf, folder });
    });
    this.locks = locks.map((_, index) => {
      const name = `lock ${index}`;
      const node_args = [...NODE_ARGS.lock, ...more];
      return new ServerProcess({ name, launcher: launcher('lock_main'), conf: lockConf(index), folder, node_args });
    });
    this.stores = stores.map((_, index) => {
      const name = `store ${index}`;
      const node_args = [...NODE_ARGS.store, ...more];
      return new ServerProcess({ name, launcher: launcher('store_main'), conf: storeConf(index), folder, node_args });
    });
    this.consumers = consumers.map((_, index) => {
      const onLine = (line: string): void => onConsumerLine?.(line, index);
      const name = `consumer ${index}`;
      return new ServerProcess({
        name,
        launcher: launcher('consumer_main'),
        conf: consumerConf(index),
        folder,
        onLine,
      });
    });
  }

  /** Chooses free ports and writes the configuration; nothing runs yet. */
  static async prepare(options: LocalClusterOptions): Promise<LocalCluster> {
    const stores = options.stores ?? 3;
    const consumers = options.consumers ?? 3;
    const locks = options.locks ?? 0;
    const schedulers = options.schedulers ?? 0;
    const ports = await freePorts(3 * (stores + locks) + 2 * (consumers + schedulers));
    const next = (): number => {
      const port = ports.pop();
      assert(port !== undefined, 'there is a port for each purpose');
      return port;
    };
    const replicaPlace = (): StorePlace => ({ port: next(), paxos_port: next(), admin_port: next() });
    const plainPlace = (): ConsumerPlace => ({ port: next(), admin_port: next() });
    const places: Places = {
      stores: Array.from({ length: stores }, replicaPlace),
      locks: Array.from({ length: locks }, replicaPlace),
      consumers: Array.from({ length: consumers }, plainPlace),
      schedulers: Array.from({ length: schedulers }, plainPlace),
    };
    await writeConfiguration(options, places);
    return new LocalCluster(options, places);
  }

  /** Path of the global configuration, for producers. */
  get global_config_path(): string {
    return join(this.folder, 'etc', 'globalconfig.conf');
  }

  /**
   * From now on the configuration has the first `count` of the stores, of such shapes; programs that run look after it by
   * themselves.
   */
  async configureStores(count: number, shapes = this.#options.shapes): Promise<void> {
    const options = shapes === undefined ? this.#options : { ...this.#options, shapes };
    await writeStores(options, this.#places.stores.slice(0, count));
  }

  /** From now on the consumers have these weights; programs that run look after it by themselves. */
  async weighConsumers(scales: readonly number[]): Promise<void> {
    await writeConsumers(this.folder, this.#places.consumers, scales);
  }

  /** Which of the stores are replicas of each other. */
  get replica_sets(): readonly (readonly number[])[] {
    const all = this.stores.map((_, store) => store);
    return shapesOf(this.#options, all.length).map(({ first, replicas }) => all.slice(first, first + replicas));
  }

  /** Starts all servers; resolves when all are ready. Throws PhxError CLOSED if one of them exits. */
  async start(): Promise<void> {
    for (const server of [...this.locks, ...this.stores, ...this.schedulers, ...this.consumers]) server.start();
    await this.ready();
  }

  /** Resolves when all servers that run are ready. */
  async ready(): Promise<void> {
    await Promise.all([
      ...this.stores.map((server, index) => (server.running ? this.storeReady(index) : null)),
      ...this.consumers.map((server, index) => (server.running ? this.consumerReady(index) : null)),
      ...this.locks.map((server, index) => (server.running ? this.lockReady(index) : null)),
      ...this.schedulers.map((server, index) => {
        return server.running ? this.#answers(server, this.schedulerUrl(index, '/healthz')) : null;
      }),
    ]);
  }

  /** Resolves when a store serves: it takes part in Paxos, and each group has a master. */
  storeReady(store: number): Promise<void> {
    return this.#answers(at(this.stores, store), this.storeUrl(store, '/readyz'));
  }

  consumerReady(consumer: number): Promise<void> {
    return this.#answers(at(this.consumers, consumer), this.consumerUrl(consumer, '/readyz'));
  }

  /** Resolves when a lock server serves. */
  lockReady(lock: number): Promise<void> {
    return this.#answers(at(this.locks, lock), this.lockUrl(lock, '/readyz'));
  }

  /** Address of a scheduler's admin page. */
  schedulerUrl(scheduler: number, path: string): string {
    return `http://${HOST}:${at(this.#places.schedulers, scheduler).admin_port}${path}`;
  }

  lockUrl(lock: number, path: string): string {
    return `http://${HOST}:${at(this.#places.locks, lock).admin_port}${path}`;
  }

  /** Address where a lock server takes requests. */
  lockAddress(lock: number): { ip: string; port: number; paxos_port: number } {
    return addressOf(at(this.#places.locks, lock));
  }

  /** Which lock server leads a Paxos group now; waits until one does. */
  lockMaster(group = 0): Promise<number> {
    const metric = `phxqueue_lock_master{group="${group}"}`;
    return this.#master(this.locks, async (lock) => (await this.lockMetric(lock, metric)) === 1);
  }

  /** Value of a metric of a lock server, as `metric`. */
  lockMetric(lock: number, name: string): Promise<number | null> {
    return metricOf(this.lockUrl(lock, '/metrics'), name);
  }

  /** Address of a store's admin page. */
  storeUrl(store: number, path: string): string {
    return `http://${HOST}:${at(this.#places.stores, store).admin_port}${path}`;
  }

  /** Process ids of a consumer's workers. */
  async workerPids(consumer: number): Promise<number[]> {
    const { pid } = at(this.consumers, consumer);
    const children = await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8').catch(() => '');
    return children.split(' ').flatMap((child) => (child === '' ? [] : Number(child)));
  }

  consumerUrl(consumer: number, path: string): string {
    return `http://${HOST}:${at(this.#places.consumers, consumer).admin_port}${path}`;
  }

  /** Data folder of a store. */
  storeFolder(store: number): string {
    return join(this.folder, 'data', `store.${store}`);
  }

  /** Address where a store takes requests. */
  storeAddress(store: number): { ip: string; port: number; paxos_port: number } {
    return addressOf(at(this.#places.stores, store));
  }

  /** Who a consumer is in the configuration, for one that runs in another process. */
  consumerIdentity(consumer: number): { ip: string; port: number } {
    return { ip: HOST, port: at(this.#places.consumers, consumer).port };
  }

  /** Which store leads a Paxos group now; waits until one does. */
  master(group = 0): Promise<number> {
    const metric = `phxqueue_store_master{group="${group}"}`;
    return this.#master(this.stores, async (store) => (await this.metric(store, metric)) === 1);
  }

  /** Value of a metric of a store, with labels as they are printed; null if the store does not have it. */
  metric(store: number, name: string): Promise<number | null> {
    return metricOf(this.storeUrl(store, '/metrics'), name);
  }

  /** What a store has logged; empty if nothing. */
  storeLog(store: number): Promise<string> {
    return readFile(join(this.folder, 'log', `store.${store}`, 'store_main.INFO'), 'utf8').catch(() => '');
  }

  /** Waits until a store's log has a line with the text; false if it has none after `READY_WITHIN_MS`. */
  async storeLogged(store: number, text: string): Promise<boolean> {
    const deadline_ms = performance.now() + READY_WITHIN_MS;
    while (performance.now() < deadline_ms) {
      if ((await this.storeLog(store)).includes(text)) return true;
      await delay(POLL_MS);
    }
    return false;
  }

  /** Stops what runs, consumers first, and what is started meanwhile; waits until all are gone. */
  async stop(): Promise<void> {
    const replicas = [...this.stores, ...this.locks];
    while ([...this.consumers, ...this.schedulers, ...replicas].some(({ running }) => running)) {
      for (const servers of [this.consumers, this.schedulers, replicas]) {
        await Promise.all(servers.map((server) => server.stop()));
      }
    }
  }

  async #master(servers: readonly ServerProcess[], leads: (index: number) => Promise<boolean>): Promise<number> {
    const deadline_ms = performance.now() + READY_WITHIN_MS;
    while (performance.now() < deadline_ms) {
      for (const [index, server] of servers.entries()) {
        if (server.running && (await leads(index))) return index;
      }
      await delay(POLL_MS);
    }
    throw new PhxError('NO_MASTER', `no server leads the group after ${READY_WITHIN_MS} ms`);
  }

  async #answers(server: ServerProcess, url: string): Promise<void> {
    const deadline_ms = performance.now() + READY_WITHIN_MS;
    let last = 'no answer';
    while (performance.now() < deadline_ms) {
      if (!server.running) throw new PhxError('CLOSED', `${server.name} exited: ${await server.lastWords()}`);
      const response = await fetch(url).catch(() => null);
      const text = (await response?.text()) ?? last;
      if (response?.ok === true) return;
      last = text.trim();
      await delay(POLL_MS);
    }
    throw new PhxError('CLOSED', `${server.name} is not ready after ${READY_WITHIN_MS} ms: ${last}`);
  }
}

function at<T>(list: readonly T[], index: number): T {
  const element = list[index];
  assert(element !== undefined, `there is no server ${index}`);
  return element;
}

function launcher(program: string): string {
  return fileURLToPath(new URL(`../../bin/${program}`, import.meta.url));
}

function storeConf(index: number): string {
  return join('etc', `store_server.${index}.conf`);
}

function consumerConf(index: number): string {
  return join('etc', `consumer_server.${index}.conf`);
}

function lockConf(index: number): string {
  return join('etc', `lock_server.${index}.conf`);
}

async function metricOf(url: string, name: string): Promise<number | null> {
  const text = await fetchText(url);
  const line = text?.split('\n').find((candidate) => candidate.startsWith(`${name} `));
  return line === undefined ? null : Number(line.slice(name.length + 1));
}

async function fetchText(url: string): Promise<string | null> {
  try {
    return await (await fetch(url)).text();
  } catch {
    // Nobody listens: the server is about to start or has just gone.
    return null;
  }
}

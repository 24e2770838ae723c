/** Measures the outage when the leader is killed or stopped gracefully, under a load of Adds. */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { WIRE_CURSOR_NONE } from '../../src/ts/protocol/limits.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { type Route, StoreClient } from '../../src/ts/store_client/store_client.js';
import { latenciesOf } from '../common/latencies.js';
import type { Engine, Options } from '../common/options.js';
import { progress } from '../common/output.js';
import { encodeItem, TOPIC_ID } from '../common/queues.js';
import { NO_COST, type Row } from '../common/row.js';
import { withCluster } from '../common/servers.js';

/** The pause between two probes, and after a failed enqueue. */
const PROBE_PAUSE_MS = 2;
/** Time with all stores up between two kills. */
const BETWEEN_KILLS_MS = 500;

const PROBE_ITEM = encodeItem(Buffer.from('probe'), 0n);

/** Repeats a call in a loop, to detect when the cluster answers. */
class Prober {
  readonly #call: (signal: AbortSignal) => Promise<boolean>;
  readonly #stop = new AbortController();
  readonly #running: Promise<void>;
  #waiting: { readonly since_ms: number; readonly resolve: (ended_ms: number) => void } | null = null;
  #answered_ms = performance.now();
  #longest_ms = 0;

  constructor(call: (signal: AbortSignal) => Promise<boolean>) {
    this.#call = call;
    this.#running = this.#run();
  }

  /** Resolves to the end time of the first successful call that starts after now. */
  next(): Promise<number> {
    const since_ms = performance.now();
    return new Promise((resolve) => {
      this.#waiting = { since_ms, resolve };
    });
  }

  /** Resets `longest_ms`. */
  watch(): void {
    this.#longest_ms = 0;
  }

  /** The longest time between two answers since `watch`. */
  get longest_ms(): number {
    return this.#longest_ms;
  }

  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const began_ms = performance.now();
      const ok = await this.#call(this.#stop.signal);
      const waiting = this.#waiting;
      if (ok) {
        const now_ms = performance.now();
        this.#longest_ms = Math.max(this.#longest_ms, now_ms - this.#answered_ms);
        this.#answered_ms = now_ms;
      }
      if (ok && waiting !== null && began_ms >= waiting.since_ms) {
        this.#waiting = null;
        waiting.resolve(performance.now());
      }
      await delay(PROBE_PAUSE_MS);
    }
  }
}

/** How long Adds and Gets were unavailable during one failover. */
interface Gap {
  readonly add_ms: number;
  readonly get_ms: number;
}

/**
 * Case `kill` measures from the kill until a newly started Add or Get succeeds. Case `stop` measures the longest gap
 * between two replies during a graceful shutdown.
 */
export async function measureFailover(options: Options, engine: Engine): Promise<Row[]> {
  const rows: Row[] = [];
  const [concurrency, groups] = [options.number('concurrency'), options.number('groups')];
  for (const payload_bytes of options.numbers('size')) {
    for (const [name, gapOf] of [
      ['kill', gapOfKill],
      ['stop', gapOfStop],
    ] as const) {
      progress(`recovery: ${engine}, ${name} the leader`);
      const gaps = await withCluster({ engine, queues: groups, groups }, (cluster) =>
        measure(cluster, gapOf, { kills: options.number('kills'), concurrency, payload_bytes }),
      );
      for (const [what, times_ms] of [
        ['Add', gaps.map(({ add_ms }) => add_ms)],
        ['Get', gaps.map(({ get_ms }) => get_ms)],
      ] as const) {
        const about = { subject: 'recovery', engine, case: `${name}, next ${what}`, payload_bytes, concurrency };
        const details = { min_ms: Math.min(...times_ms), max_ms: Math.max(...times_ms) };
        rows.push({ ...about, items_per_s: null, ...latenciesOf(times_ms), ...NO_COST, failed: 0, details });
      }
    }
  }
  return rows;
}

interface Load {
  readonly kills: number;
  readonly concurrency: number;
  readonly payload_bytes: number;
}

async function measure(
  cluster: LocalCluster,
  gapOf: typeof gapOfKill,
  { kills, concurrency, payload_bytes }: Load,
): Promise<Gap[]> {
  const rpc = new RpcClient({ socket_timeout_ms: 1_000 });
  const addrs = cluster.stores.map((_, store) => cluster.storeAddress(store));
  const route: Route = { topic_id: TOPIC_ID, store_id: 1, queue_id: 0, addrs };
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  const load = startLoad(producer, concurrency, Buffer.alloc(payload_bytes, 'x'));
  const adds = new Prober((signal) => addOnce(new StoreClient(new MasterClient(rpc)), route, signal));
  const gets = new Prober((signal) => getOnce(new StoreClient(new MasterClient(rpc)), route, signal));
  const gaps: Gap[] = [];
  try {
    for (let kill = 0; kill < kills; kill++) {
      await delay(BETWEEN_KILLS_MS);
      const leader = await cluster.master();
      gaps.push(await gapOf(cluster, leader, adds, gets));
      cluster.stores[leader]?.start();
      await cluster.storeReady(leader);
    }
  } finally {
    await Promise.all([adds.stop(), gets.stop()]);
    await load.stop();
    await producer.close();
    await rpc.close();
  }
  return gaps;
}

async function gapOfKill(cluster: LocalCluster, leader: number, adds: Prober, gets: Prober): Promise<Gap> {
  const killed_ms = performance.now();
  cluster.stores[leader]?.signal('SIGKILL');
  const [added_ms, got_ms] = await Promise.all([adds.next(), gets.next()]);
  await cluster.stores[leader]?.kill();
  return { add_ms: added_ms - killed_ms, get_ms: got_ms - killed_ms };
}

async function gapOfStop(cluster: LocalCluster, leader: number, adds: Prober, gets: Prober): Promise<Gap> {
  await Promise.all([adds.next(), gets.next()]);
  adds.watch();
  gets.watch();
  await cluster.stores[leader]?.stop();
  await Promise.all([adds.next(), gets.next()]);
  return { add_ms: adds.longest_ms, get_ms: gets.longest_ms };
}

/** Starts `producers` loops that each enqueue one item at a time and ignore enqueue errors. */
function startLoad(producer: Producer, producers: number, buffer: Buffer): { stop(): Promise<void> } {
  const stop = new AbortController();
  const run = async (uin: bigint): Promise<void> => {
    while (!stop.signal.aborted) {
      try {
        await producer.enqueue({ topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin, buffer });
      } catch (error) {
        if (!(error instanceof EnqueueError)) throw error;
        await delay(PROBE_PAUSE_MS);
      }
    }
  };
  const running = Promise.all(Array.from({ length: producers }, (_, index) => run(BigInt(index))));
  return {
    stop: async () => {
      stop.abort();
      await running;
    },
  };
}

async function addOnce(client: StoreClient, route: Route, signal: AbortSignal): Promise<boolean> {
  try {
    await client.add(route, [PROBE_ITEM], { signal });
    return true;
  } catch (error) {
    if (error instanceof EnqueueError) return false;
    throw error;
  }
}

async function getOnce(client: StoreClient, route: Route, signal: AbortSignal): Promise<boolean> {
  const { topic_id, store_id, queue_id } = route;
  const cursors = { prev_cursor_id: WIRE_CURSOR_NONE, next_cursor_id: WIRE_CURSOR_NONE };
  const request = { topic_id, store_id, queue_id, consumer_group_id: 1, limit: 1, ...cursors };
  return (await client.get(route, request, signal)).ret === RetCode.OK;
}

/** A replica that is away while items are added, comes back under a modest load, and is started again with all that it has. */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { groupOfQueue } from '../../src/ts/store/queue/paxos_group.js';
import { paced } from '../common/calls.js';
import { applied, caughtUp } from '../common/catching_up.js';
import { latenciesOf } from '../common/latencies.js';
import type { Engine, Options } from '../common/options.js';
import { NO_CURSOR, Queues } from '../common/queues.js';
import { Reader } from '../common/reader.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { withCluster } from '../common/servers.js';
import { type LongestTurns, longestTurns } from '../common/turns.js';
import { until } from '../common/until.js';
import { progress } from '../storage/report.js';

const CONSUMER_GROUP = 1;
const ITEMS_PER_GET = 2_000;
/** The newest items of a group make a checkpoint worth its writing after the acknowledgements of the others. */
const NEWEST_BYTES = 9 * 2 ** 20;
/** Nothing is held for others, so that what is acknowledged can only be had as a checkpoint; these are made each second. */
const SHORT_HISTORY = { store_paxos_hold_log_count: 0, store_make_cp_interval_s: 1 };
const SETTLED_MS = 3_000;
const MB = 1e6;

/** The share of the missed items that consumers have acknowledged when the replica comes back. */
const ACKNOWLEDGED = [
  { name: 'nothing read', share: 0 },
  { name: 'half read', share: 0.5 },
  { name: 'all read', share: 1 },
] as const;

/** What such a row tells: none of the usual figures but a rate and a turn. */
type Recovered = Pick<Row, 'items_per_s' | 'details'> & Partial<LongestTurns>;

/** Two rows for each size and share: catching up, and starting with everything that there is. */
export async function measureAbsence(options: Options, engine: Engine): Promise<Row[]> {
  const rows: Row[] = [];
  const [items, batch] = [options.number('items'), options.number('batch')];
  const [queues_count, groups] = [options.number('queues'), options.number('groups')];
  const shape = { engine, queues: queues_count, groups, watched: options.flag('turns'), topic: SHORT_HISTORY };
  const smallest_group_share = Math.max(1, Math.floor(queues_count / groups)) / queues_count;
  for (const payload_bytes of options.numbers('size')) {
    const newest = Math.min(items, Math.ceil(NEWEST_BYTES / smallest_group_share / payload_bytes));
    const enough = items >= 2 * newest;
    // Of fewer no checkpoint is made.
    for (const { name, share } of enough ? ACKNOWLEDGED : ACKNOWLEDGED.slice(0, 1)) {
      progress(`recovery: ${engine}, ${payload_bytes} B, a replica is away, ${name}`);
      const add = (what: string, recovered: Recovered): void => {
        const about = { subject: 'recovery', engine, case: `${what}, ${name}`, payload_bytes, concurrency: 0 };
        rows.push({ ...about, ...NO_LATENCIES, ...NO_COST, ...recovered, failed: 0 });
      };
      await withCluster(shape, async (cluster) => {
        const queues = new Queues(cluster, { queues: queues_count, payload_bytes });
        try {
          const away = (await cluster.master()) === 2 ? 1 : 2;
          await miss(cluster, queues, away, { items, newest, batch, groups, share });
          add('catch up', await catchUp(cluster, queues, away, options));
          add('restart', await restart(cluster, queues, away, options));
        } finally {
          await queues.close();
        }
      });
    }
  }
  return rows;
}

interface Missed {
  readonly items: number;
  /** How many of them come after the acknowledgements. */
  readonly newest: number;
  readonly batch: number;
  readonly groups: number;
  readonly share: number;
}

/** Stops a store and adds items, of which this share is acknowledged. */
async function miss(
  cluster: LocalCluster,
  queues: Queues,
  away: number,
  { items, newest, batch, groups, share }: Missed,
): Promise<void> {
  await queues.add(queues.count * batch, batch);
  await cluster.stores[away]?.stop();
  await queues.add(items - newest, batch);
  const all = Array.from({ length: queues.count }, (_, queue) => queue);
  const acknowledgeShare = (queue: number): Promise<void> => {
    // A Paxos group numbers the items of all its queues.
    const of_group = all.filter((other) => groupOfQueue(other, groups) === groupOfQueue(queue, groups));
    const added = of_group.reduce((sum, other) => sum + queues.addedTo(other), 0);
    return acknowledge(new Reader(queues, queue, CONSUMER_GROUP, ITEMS_PER_GET), BigInt(Math.floor(added * share)));
  };
  if (share > 0) await Promise.all(all.map(acknowledgeShare));
  await queues.add(newest, batch);
  if (share > 0) await truncated(cluster);
}

async function acknowledge(reader: Reader, through: bigint): Promise<void> {
  for (;;) {
    const reached = reader.cursor;
    // Each Get acknowledges what came before it.
    if ((await reader.next()) === 0 || (reached !== NO_CURSOR && reached >= through)) return;
  }
}

/** Starts the store; the times are since then, rates those of the time since it listens. */
async function catchUp(cluster: LocalCluster, queues: Queues, away: number, options: Options): Promise<Recovered> {
  const end = new AbortController();
  let times_ms: number[] = [];
  const load = paced(options.number('rate'), end.signal, async (number, due_ms) => {
    await queues.addTo(number % queues.count, 1);
    times_ms.push(performance.now() - due_ms);
  });
  const p99 = (): number => {
    const { p99_ms } = latenciesOf(times_ms);
    times_ms = [];
    return p99_ms ?? 0;
  };
  await delay(1_000);
  const add_p99_before_ms = p99();
  const [began_ms, since_ms] = [performance.now(), Date.now()];
  cluster.stores[away]?.start();
  const listens_s = (await until(() => applied(cluster, away), began_ms)) / 1_000;
  await caughtUp(cluster, away, options.number('groups'));
  const caught_up_s = (performance.now() - began_ms) / 1_000;
  const received_mb = ((await cluster.metric(away, 'phxqueue_paxos_received_bytes')) ?? 0) / MB;
  const add_p99_ms = p99();
  end.abort();
  await load;
  const items_per_s = options.number('items') / (caught_up_s - listens_s);
  const others = cluster.stores.filter((_, store) => store !== away).map(({ pid }) => pid);
  const turns = options.flag('turns') ? await turnsUntilNow(others, since_ms) : {};
  const details = { listens_s, caught_up_s, received_mb, add_p99_ms, add_p99_before_ms };
  return { items_per_s, ...turns, details };
}

/** Kills the store and starts it again: how long until it serves. */
async function restart(cluster: LocalCluster, queues: Queues, store: number, options: Options): Promise<Recovered> {
  await cluster.stores[store]?.kill();
  const [began_ms, since_ms] = [performance.now(), Date.now()];
  cluster.stores[store]?.start();
  await cluster.storeReady(store);
  const ready_s = (performance.now() - began_ms) / 1_000;
  const disk_mb = ((await cluster.metric(store, 'phxqueue_log_disk_bytes')) ?? 0) / MB;
  const pid = cluster.stores[store]?.pid ?? null;
  const turns = options.flag('turns') ? await turnsUntilNow([pid], since_ms) : {};
  return { items_per_s: queues.added / ready_s, ...turns, details: { ready_s, disk_mb } };
}

/** The longest turn of these servers since then; waits until they have written down those up to now. */
async function turnsUntilNow(pids: readonly (number | null)[], since_ms: number): Promise<LongestTurns> {
  const now_ms = Date.now();
  for (const pid of pids) await until(async () => (await longestTurns([pid], now_ms)).store_turn_ms);
  return longestTurns(pids, since_ms);
}

/** Waits until the stores that run have deleted what log they can; the first group stands for all. */
async function truncated(cluster: LocalCluster): Promise<void> {
  const began_ms = performance.now();
  const first = (): Promise<(number | null)[]> => {
    const name = 'phxqueue_paxos_first_retained_instance{group="0"}';
    return Promise.all(
      cluster.stores.map(async (store, index) => (store.running ? cluster.metric(index, name) : null)),
    );
  };
  let before = '';
  await until(async () => {
    await delay(SETTLED_MS);
    const [now, last] = [await first(), before];
    before = now.join();
    return before === last && now.some((instance) => instance !== null && instance > 1) ? true : null;
  }, began_ms);
}

/**
 * The demonstration with lock servers and schedulers: a consumer that has too much to do sheds queues, the queues of one that is killed
 * go to others, and none has two owners at a time: the tokens of their locks show it.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { DeliveryLedger } from '../harness/delivery_ledger.js';
import { KeyedLoad } from '../harness/keyed_load.js';
import { LocalCluster } from '../harness/local_cluster.js';
import { QueueTenures } from '../harness/lock_history.js';
import { Producer } from '../src/ts/producer/producer.js';
import { type Check, seconds, unlessInterrupted } from './demo_story.js';

const QUEUES = 30;
const KEYS = 60;
/** Enough for the whole demonstration; what is too much is not sent. */
const ITEMS_MAX = 1_000_000;
const PAUSE_MS = 1_000;
const LOCK_LEASE_S = 10;
/** Whose handlers are slow, and who is killed. */
const LOADED = 0;
const KILLED = 1;
const SHED_WITHIN_MS = 90_000;
const MOVED_WITHIN_MS = 60_000;
const SETTLE_WITHIN_MS = 60_000;
const POLL_MS = 250;

/** Runs it in a folder; resolves to what was seen, to null if `signal` ended it. */
export async function demonstrateAll(
  folder: string,
  say: (line: string) => void,
  signal: AbortSignal,
): Promise<Check[] | null> {
  const ledger = new DeliveryLedger();
  const tenures = new QueueTenures();
  const cluster = await LocalCluster.prepare({
    folder,
    locks: 3,
    schedulers: 2,
    queues: QUEUES,
    queue_locks: true,
    dynamic_weights: true,
    topic: {
      consumer_lock_lease_time_s: LOCK_LEASE_S,
      consumer_lock_interval_s: 2,
      scheduler_use_init_weight: 0,
      // How busy the workers are counts for more than the processors, which all consumers here share.
      scheduler_load_use_proc_used_ratio: 4,
      scheduler_max_load: 1,
      scheduler_max_mean_load_percent: 130,
      scheduler_hash_keep_time_s: 10,
    },
    handlers: { 2: module('owned_echo') },
    handlers_of: { [LOADED]: { 2: module('slow_owned_echo') } },
    onConsumerLine: (line, consumer) => {
      tenures.note(line, consumer);
      ledger.consumeLine(line);
    },
  });
  try {
    return await unlessInterrupted(demonstrate({ cluster, ledger, tenures, say, signal }), signal);
  } finally {
    await cluster.stop();
  }
}

interface Scene {
  readonly cluster: LocalCluster;
  readonly ledger: DeliveryLedger;
  readonly tenures: QueueTenures;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}

async function demonstrate(scene: Scene): Promise<Check[]> {
  const { cluster, ledger, say, signal } = scene;
  const began_ms = performance.now();
  say('Starting 3 lock servers, 3 stores, 2 schedulers and 3 consumers on 127.0.0.1 ...');
  await cluster.start();
  say(`Ready after ${seconds(began_ms)} s.`);
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  const load = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: PAUSE_MS });
  const stopped = new AbortController();
  const running = load.run(ITEMS_MAX, AbortSignal.any([signal, stopped.signal]));
  // The load is awaited at the end. Until then its failure must not count as an unhandled rejection.
  running.catch(() => undefined);
  const endLoad = async (): Promise<void> => {
    stopped.abort();
    await running;
  };
  try {
    return await tell(scene, endLoad);
  } finally {
    await endLoad();
    await producer.close();
  }
}

async function tell({ cluster, ledger, tenures, say, signal }: Scene, endLoad: () => Promise<void>): Promise<Check[]> {
  const all = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count, 0);
  const queues = (): Promise<number[]> =>
    Promise.all(cluster.consumers.map((_, consumer) => queuesOf(cluster, consumer)));
  const until = async (within_ms: number, holds: (counts: number[]) => boolean): Promise<number[]> => {
    const deadline_ms = performance.now() + within_ms;
    for (;;) {
      const counts = await queues();
      if (holds(counts) || signal.aborted || performance.now() > deadline_ms) return counts;
      await delay(POLL_MS);
    }
  };
  const first = await until(SHED_WITHIN_MS, (counts) => all(counts) === QUEUES);
  say(
    `The consumers serve ${first.join(', ')} of ${QUEUES} queues. Items of ${KEYS} keys are enqueued; consumer ${LOADED} is slow ...`,
  );
  const shed_ms = performance.now();
  const before = first[LOADED] ?? 0;
  const shed = await until(SHED_WITHIN_MS, (counts) => (counts[LOADED] ?? 0) < before && all(counts) === QUEUES);
  say(`  after ${seconds(shed_ms)} s they serve ${shed.join(', ')}.`);

  say(`Killing consumer ${KILLED} (kill -9) ...`);
  const killed_ms = performance.now();
  await cluster.consumers[KILLED]?.kill();
  const moved = await until(MOVED_WITHIN_MS, (counts) => all(counts) === QUEUES);
  say(`  after ${seconds(killed_ms)} s the others serve ${moved.join(', ')}.`);
  await endLoad();
  const settled = await ledger.settled(SETTLE_WITHIN_MS);
  const { acknowledged, missing, out_of_order, repeated } = ledger.balance();
  say(`${acknowledged} items were acknowledged; ${missing} are missing, ${repeated} came once more.`);
  const { violations } = tenures;
  say(`${QUEUES} queues had ${tenures.count} owners, one after the other by the tokens of their locks.`);
  for (const violation of violations) say(`  not so: ${violation}`);
  return [
    { what: 'every queue had a consumer', held: all(first) === QUEUES },
    {
      what: 'the consumer that had too much to do shed queues',
      held: (shed[LOADED] ?? 0) < before && all(shed) === QUEUES,
    },
    {
      what: 'the queues of the killed consumer went to the others',
      held: (moved[KILLED] ?? 0) === 0 && all(moved) === QUEUES,
    },
    { what: 'no item was handled by two owners of its queue at once', held: violations.length === 0 },
    { what: 'nothing acknowledged is missing', held: settled && missing === 0 },
    { what: 'every key came in order', held: out_of_order === 0 },
  ];
}

function module(name: string): string {
  return fileURLToPath(new URL(`./${name}.js`, import.meta.url));
}

/** Of how many queues a consumer holds the locks; 0 for one that does not run. */
async function queuesOf(cluster: LocalCluster, consumer: number): Promise<number> {
  try {
    const page: unknown = await (await fetch(cluster.consumerUrl(consumer, '/status'))).json();
    if (typeof page !== 'object' || page === null || !('queues' in page) || !Array.isArray(page.queues)) return 0;
    const queues: { readonly waits_for_lock?: boolean }[] = page.queues;
    return queues.filter(({ waits_for_lock }) => waits_for_lock === false).length;
  } catch {
    return 0;
  }
}

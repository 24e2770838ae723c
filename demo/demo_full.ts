/**
 * `npm run demo -- --full`: the scenario with lock servers and schedulers. Queues move away from an overloaded consumer
 * and from a killed one. The fencing tokens show that no queue has two owners at once.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { DeliveryLedger } from '../harness/delivery_ledger.js';
import { KeyedLoad } from '../harness/keyed_load.js';
import { LocalCluster } from '../harness/local_cluster.js';
import { LockHistory } from '../harness/lock_history.js';
import { Producer } from '../src/ts/producer/producer.js';
import { type Check, seconds, unlessInterrupted } from './scenario.js';

const QUEUES = 30;
const KEYS = 60;
/** More items than the scenario can send. The load generator is stopped when the scenario ends. */
const ITEMS_MAX = 1_000_000;
const PAUSE_MS = 1_000;
const LOCK_LEASE_S = 10;
/** The indexes of the consumer with slow handlers and of the consumer that is killed. */
const LOADED = 0;
const KILLED = 1;
const SHED_WITHIN_MS = 90_000;
const MOVED_WITHIN_MS = 60_000;
const CONSUMED_WITHIN_MS = 60_000;
const POLL_MS = 250;

/** Runs the scenario in `folder`. Resolves to its checks, or to null if `signal` interrupted it. */
export async function runFullDemo(folder: string, signal: AbortSignal): Promise<Check[] | null> {
  const ledger = new DeliveryLedger();
  const history = new LockHistory();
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
      // Let the share of busy workers dominate the reported load. All consumers run on this machine, so they all report
      // the same CPU usage.
      scheduler_load_use_proc_used_ratio: 4,
      scheduler_max_load: 1,
      scheduler_max_mean_load_percent: 130,
      scheduler_hash_keep_time_s: 10,
    },
    handlers: { 2: module('owned_echo') },
    handlers_of: { [LOADED]: { 2: module('slow_owned_echo') } },
    onConsumerLine: (line, consumer) => {
      history.note(line, consumer);
      ledger.consumeLine(line);
    },
  });
  try {
    return await unlessInterrupted(demonstrate({ cluster, ledger, history, signal }), signal);
  } finally {
    await cluster.stop();
  }
}

interface Context {
  readonly cluster: LocalCluster;
  readonly ledger: DeliveryLedger;
  readonly history: LockHistory;
  readonly signal: AbortSignal;
}

async function demonstrate(context: Context): Promise<Check[]> {
  const { cluster, ledger, signal } = context;
  const began_ms = performance.now();
  console.log('Starting 3 lock servers, 3 stores, 2 schedulers and 3 consumers on 127.0.0.1 ...');
  await cluster.start();
  console.log(`Ready after ${seconds(began_ms)} s.`);
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  const load = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: PAUSE_MS });
  const stopped = new AbortController();
  const running = load.run(ITEMS_MAX, AbortSignal.any([signal, stopped.signal]));
  // `running` is awaited at the end. Until then its failure must not count as an unhandled rejection.
  running.catch(() => undefined);
  const endLoad = async (): Promise<void> => {
    stopped.abort();
    await running;
  };
  try {
    return await runScenario(context, endLoad);
  } finally {
    await endLoad();
    await producer.close();
  }
}

async function runScenario(
  { cluster, ledger, history, signal }: Context,
  endLoad: () => Promise<void>,
): Promise<Check[]> {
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
  console.log(
    `The consumers serve ${first.join(', ')} of ${QUEUES} queues. Items of ${KEYS} keys are enqueued; consumer ${LOADED} is slow ...`,
  );
  const shed_ms = performance.now();
  const before = first[LOADED] ?? 0;
  const shed = await until(SHED_WITHIN_MS, (counts) => (counts[LOADED] ?? 0) < before && all(counts) === QUEUES);
  console.log(`  after ${seconds(shed_ms)} s they serve ${shed.join(', ')}.`);

  console.log(`Killing consumer ${KILLED} (kill -9) ...`);
  const killed_ms = performance.now();
  await cluster.consumers[KILLED]?.kill();
  const moved = await until(MOVED_WITHIN_MS, (counts) => all(counts) === QUEUES);
  console.log(`  after ${seconds(killed_ms)} s the others serve ${moved.join(', ')}.`);
  await endLoad();
  const all_consumed = await ledger.settled(CONSUMED_WITHIN_MS);
  const { acknowledged, missing, out_of_order, repeated } = ledger.balance();
  console.log(`${acknowledged} items were acknowledged; ${missing} are missing, ${repeated} were redelivered.`);
  const { violations } = history;
  console.log(`${QUEUES} queues had ${history.count} successive owners, according to their fencing tokens.`);
  for (const violation of violations) console.log(`  violation: ${violation}`);
  return [
    { description: 'every queue had a consumer', passed: all(first) === QUEUES },
    {
      description: 'queues moved away from the overloaded consumer',
      passed: (shed[LOADED] ?? 0) < before && all(shed) === QUEUES,
    },
    {
      description: 'the queues of the killed consumer went to the others',
      passed: (moved[KILLED] ?? 0) === 0 && all(moved) === QUEUES,
    },
    { description: 'no item was handled by two owners of its queue at once', passed: violations.length === 0 },
    { description: 'nothing acknowledged is missing', passed: all_consumed && missing === 0 },
    { description: 'the items of every key arrived in order', passed: out_of_order === 0 },
  ];
}

function module(name: string): string {
  return fileURLToPath(new URL(`./${name}.js`, import.meta.url));
}

/** Returns the number of queues whose lock a consumer holds; 0 if the consumer is down. */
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

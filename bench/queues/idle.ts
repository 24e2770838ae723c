/** The part that measures the cost of queues without traffic. */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { RECEIVE_WAIT_MS_MAX } from '../../src/ts/protocol/queues/limits.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { usageOf } from '../common/usage.js';
import { CALL, inBatches, Load, PAYLOAD_BYTES, scaled, withStore } from './load.js';

const QUEUES = 1_000;
/** The stores first rest for this multiple of `--seconds`, in which they spread the masters over the replicas. */
const SETTLE_FACTOR = 4;
const MIB = 1024 * 1024;

/**
 * Measures queues that have each delivered one message: first alone, and then with a waiting worker for each. The
 * stores keep their default master lease, because a longer one would save heartbeats.
 */
export function measureIdle(options: Options, engine: Engine): Promise<Row[]> {
  const [count, duration_ms] = [scaled(options, QUEUES), options.number('seconds') * 1_000];
  const name = `${whole(count)} idle queues`;
  progress(`queues: ${engine}, ${name}`);
  return withStore({ engine, groups: options.number('groups') }, async (store) => {
    const loads: Load[] = [];
    await inBatches(count, 1, async (_, number) => {
      const load = await Load.create(store, `idle-${number}`);
      await load.send(1);
      // This receive does not wait, so it leaves no watch behind.
      const receipts = (await store.client.receive(load.queue, CALL)).map(({ receipt }) => receipt);
      await store.client.leases.ack(load.queue, receipts, CALL);
      await load.expect({});
      loads.push(load);
    });
    await delay(SETTLE_FACTOR * duration_ms);
    const alone = await measureRest(store.cluster, engine, name, duration_ms);
    const stop = new AbortController();
    const work = async ({ queue }: Load): Promise<void> => {
      // Each worker has its own signal, because Node.js warns about a signal with many listeners.
      const signal = AbortSignal.any([stop.signal]);
      try {
        for (;;) {
          const messages = await store.client.receive(queue, { wait_ms: RECEIVE_WAIT_MS_MAX, signal, ...CALL });
          assert(messages.length === 0, 'an idle queue has no messages');
        }
      } catch (error) {
        if (!signal.aborted) throw error;
      }
    };
    const measure = async (): Promise<Row> => {
      await delay(duration_ms);
      // At the default duration, this covers one whole wait of every worker.
      return measureRest(store.cluster, engine, `${name} with workers`, 2 * duration_ms);
    };
    const [with_workers] = await Promise.all([measure().finally(() => stop.abort()), ...loads.map(work)]);
    return [alone, with_workers];
  });
}

/** Returns the highest CPU use and the highest memory among the replicas. */
export async function measureRest(
  cluster: LocalCluster,
  engine: Engine,
  name: string,
  duration_ms: number,
): Promise<Row> {
  const sample = () => Promise.all(cluster.stores.map(({ pid }) => usageOf(pid)));
  const [before, began_ms] = [await sample(), performance.now()];
  await delay(duration_ms);
  const [after, elapsed_s] = [await sample(), (performance.now() - began_ms) / 1_000];
  const percents = after.map((usage, replica) => {
    return (100 * ((usage?.cpu_s ?? Number.NaN) - (before[replica]?.cpu_s ?? Number.NaN))) / elapsed_s;
  });
  const store_rss_mib = Math.max(...after.map((usage) => usage?.rss_bytes ?? Number.NaN)) / MIB;
  const details = {
    replicas: after.length,
    cpu_percent: Math.max(...percents),
    least_cpu_percent: Math.min(...percents),
  };
  const about = { subject: 'queues', engine, case: name, payload_bytes: PAYLOAD_BYTES, concurrency: 0 };
  return { ...about, items_per_s: null, ...NO_LATENCIES, ...NO_COST, store_rss_mib, failed: 0, details };
}

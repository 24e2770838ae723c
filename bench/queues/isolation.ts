/** The parts that measure how much many tenants, or another queue, slow a queue down, on three replicas. */
import { setTimeout as delay } from 'node:timers/promises';
import { BATCH_MESSAGES_MAX } from '../../src/ts/protocol/queues/limits.js';
import { latenciesOf } from '../common/latencies.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { NO_COST, type Row } from '../common/row.js';
import { CALL, inBatches, Load, PAYLOAD_BYTES, scaled, withStore } from './load.js';
import { alternate, warmUp, withTwoLoads } from './throughput.js';

const [FEW_TENANTS, MANY_TENANTS] = [10, 100_000];
const DUE_MESSAGES = 1_000_000;
const PROBE_MS = 10;
const PROBES_PER_CHECK = 20;

/** Compares two queues with the same constant backlog, which belongs to few tenants or to many. */
export function measureTenants(options: Options, engine: Engine): Promise<Row[]> {
  const [many, batch] = [scaled(options, MANY_TENANTS), options.number('batch')];
  progress(`queues: ${engine}, ${FEW_TENANTS} and ${whole(many)} tenants`);
  return withTwoLoads(options, engine, async (first, second) => {
    const workloads = [
      { tenants: FEW_TENANTS, load: first },
      { tenants: many, load: second },
    ].map(({ tenants, load }) => {
      load.fieldsOf = (number) => ({ tenant: `tenant-${number % tenants}` });
      return { name: `${whole(tenants)} tenants`, load };
    });
    for (const { load } of workloads) await inBatches(2 * many, BATCH_MESSAGES_MAX, (size) => load.send(size));
    await warmUp(options, [first, second], batch);
    const rows = await alternate(options, engine, workloads, batch);
    for (const { load } of workloads) await load.expect({ ready: 2 * many });
    return rows;
  });
}

/** Measures single sends to one queue while the messages of another queue of the same Paxos group fall due together. */
export function measureDue(options: Options, engine: Engine): Promise<Row[]> {
  const count = scaled(options, DUE_MESSAGES);
  progress(`queues: ${engine}, ${whole(count)} messages fall due`);
  return withStore({ engine }, async (store) => {
    const { client, cluster } = store;
    const [burst, other] = [await Load.create(store, 'burst'), await Load.create(store, 'other')];
    await other.cycle(scaled(options, 2_000), 1);
    const trial_ms = Date.now();
    await inBatches(Math.ceil(count / 10), BATCH_MESSAGES_MAX, (size) => other.send(size));
    const deliver_at_ms = Date.now() + 15 * (Date.now() - trial_ms) + 1_000;
    await inBatches(count, BATCH_MESSAGES_MAX, (size) => burst.send(size, () => ({ deliver_at_ms })));
    await burst.expect({ delayed: count });
    await delay(deliver_at_ms - Date.now());
    // Each replica logs a line when it sees the master change.
    const elections = async (): Promise<number> => {
      const logs = await Promise.all(cluster.stores.map((_, replica) => cluster.storeLog(replica)));
      return logs.join().split('MASTERSTAT').length;
    };
    const [elections_before, began_ms] = [await elections(), performance.now()];
    const probes: Promise<number>[] = [];
    const probe = async (): Promise<number> => {
      const sent_ms = performance.now();
      await other.send(1);
      return performance.now() - sent_ms;
    };
    let is_releasing = true;
    const released = (async (): Promise<void> => {
      while (((await client.admin.stats(burst.queue, CALL)).groups[0]?.delayed ?? 0) > 0)
        await delay(PROBES_PER_CHECK * PROBE_MS);
    })().finally(() => {
      is_releasing = false;
    });
    for (; is_releasing; await delay(PROBE_MS)) probes.push(probe());
    await released;
    const items_per_s = (1_000 * count) / (performance.now() - began_ms);
    const latencies = latenciesOf(await Promise.all(probes));
    const details = { replicas: 3, master_changes: (await elections()) - elections_before };
    const about = {
      subject: 'queues',
      engine,
      case: `${whole(count)} fall due`,
      payload_bytes: PAYLOAD_BYTES,
      concurrency: 0,
    };
    return [{ ...about, items_per_s, ...latencies, ...NO_COST, failed: 0, details }];
  });
}

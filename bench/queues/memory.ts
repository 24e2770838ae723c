/** The parts that measure the memory of a store with one replica, which holds many messages in one partition. */
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/ts/errors.js';
import { groupOfQueue } from '../../src/ts/store/shared/paxos_group.js';
import type { OutgoingMessage } from '../../src/ts/store_client/queues/sender.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { WITHIN_MS } from '../common/queues.js';
import { NO_LATENCIES, type Row } from '../common/row.js';
import { watchedStores } from '../common/servers.js';
import { peakRssBytes, UsageWatch, usageOf } from '../common/usage.js';
import { CALL, CALLERS, inBatches, LONG_MASTER_LEASE_MS, Load, PAYLOAD_BYTES, scaled, withStore } from './load.js';

const LEASES = 100_000;
/** Each receive costs memory of its own while its leases are in flight, so the receives are small. */
const LEASES_PER_RECEIVE = 10;
const STORED_MESSAGES = 1_000_000;
const STORED_PAYLOAD_BYTES = 1_024;
const DAY_MS = 24 * 3_600_000;
const REASON = 'the payment provider rejected the request: 503 Service Unavailable, after three connection attempts';
/** A Paxos group writes a checkpoint only after this many log entries, and only if it frees an eighth of them. */
const CHECKPOINT_ENTRIES_MIN = 1_000;
const CHECKPOINT_GAIN = 1 / 6;
/** Reading the metrics allocates memory in the store, so they are read rarely. */
const POLL_MS = 2_000;
const MIB = 1024 * 1024;

/** Describes a row. */
interface MemoryCase {
  readonly name: string;
  readonly count: number;
  readonly state: 'in_flight' | 'delayed' | 'dead';
  readonly payload_bytes: number;
  /** About how many calls `prepare` and `fill` make. */
  readonly calls: number;
  /** Runs before the baseline of `added_rss_mib` is measured. Without it, the row has no such figure. */
  readonly prepare?: (load: Load) => Promise<void>;
  /** Brings `count` messages into `state`. */
  readonly fill: (load: Load) => Promise<void>;
}

/** Measures how much memory it adds to lease messages that the store already holds. */
export function measureLeases(options: Options, engine: Engine): Promise<Row[]> {
  const count = scaled(options, LEASES);
  return measureMemory(options, engine, {
    name: 'leases',
    count,
    state: 'in_flight',
    payload_bytes: PAYLOAD_BYTES,
    calls: (1.3 * count) / LEASES_PER_RECEIVE + count / options.number('batch'),
    async prepare(load) {
      // The warm-up puts the compiled code of a receive into the baseline.
      await load.cycle(Math.ceil(count / 10), LEASES_PER_RECEIVE);
      await inBatches(count, options.number('batch'), (size) => load.send(size, ownKey));
    },
    fill: (load) => inBatches(count, LEASES_PER_RECEIVE, (size) => load.receive(size)),
  });
}

/** Measures messages that become due in scattered order, in one to two days. */
export function measureDelayed(options: Options, engine: Engine): Promise<Row[]> {
  const count = scaled(options, STORED_MESSAGES);
  const fieldsOf = (number: number): OutgoingMessage => {
    return { delay_ms: DAY_MS + ((number * 7_654_321) % DAY_MS), ...ownKey(number) };
  };
  return measureMemory(options, engine, {
    name: 'delayed messages',
    count,
    state: 'delayed',
    payload_bytes: STORED_PAYLOAD_BYTES,
    calls: count / options.number('batch'),
    fill: (load) => inBatches(count, options.number('batch'), (size) => load.send(size, fieldsOf)),
  });
}

/** Measures messages that a worker has rejected for good, with a reason. */
export function measureDead(options: Options, engine: Engine): Promise<Row[]> {
  const count = scaled(options, STORED_MESSAGES);
  const rejection = { dead: true, reason: REASON, ...CALL };
  return measureMemory(options, engine, {
    name: 'dead letters',
    count,
    state: 'dead',
    payload_bytes: STORED_PAYLOAD_BYTES,
    calls: (3 * count) / options.number('batch'),
    fill: (load) =>
      inBatches(count, options.number('batch'), async (size) => {
        const { leases } = load.store.client;
        await load.send(size, ownKey);
        await load.receive(size, (receipts) => leases.nack(load.queue, receipts, rejection));
      }),
  });
}

function ownKey(number: number): OutgoingMessage {
  return { key: `order-${number}` };
}

/** Fills a store, and measures it after a checkpoint and again after a crash. */
function measureMemory(options: Options, engine: Engine, memory_case: MemoryCase): Promise<Row[]> {
  const { count, state, payload_bytes, calls, prepare, fill } = memory_case;
  const [name, groups] = [`${whole(count)} ${memory_case.name}`, options.number('groups')];
  progress(`queues: ${engine}, ${name}, on one replica`);
  return withStore({ engine, stores: 1, groups, lease_ms: LONG_MASTER_LEASE_MS }, async (store) => {
    const { cluster } = store;
    const [server] = cluster.stores;
    assert(server !== undefined, 'the store has a replica');
    const load = await Load.create(store, 'jobs', payload_bytes);
    const restingMib = async (): Promise<number> => {
      await delay(options.number('seconds') * 1_000);
      return ((await usageOf(server.pid))?.rss_bytes ?? Number.NaN) / MIB;
    };
    const oldest_id = await padLog(load, Math.max(CHECKPOINT_ENTRIES_MIN, calls * CHECKPOINT_GAIN));
    const before_mib = await prepare?.(load).then(restingMib);

    if (before_mib !== undefined) progress(`queues: ${engine}, ${whole(before_mib)} MiB before the ${name}`);
    const [watch, began_ms] = [await UsageWatch.start(watchedStores(cluster)), performance.now()];
    await fill(load);
    const items_per_s = (1_000 * count) / (performance.now() - began_ms);
    const cost = await watch.cost(count, payload_bytes);
    await causeCheckpoint(load, oldest_id, groups);
    const store_rss_mib = await restingMib();
    const peak_rss_mib = (await peakRssBytes(server.pid)) / MIB;
    await load.expect({ [state]: count });

    progress(`queues: ${engine}, ${name}, ${whole(store_rss_mib)} MiB, peak ${whole(peak_rss_mib)} MiB; restarting`);
    await server.kill();
    await cluster.start();
    await load.expect({ [state]: count });
    const restart_cpu_s = (await usageOf(server.pid))?.cpu_s ?? Number.NaN;
    const details = {
      replicas: 1,
      ...(before_mib === undefined ? {} : { added_rss_mib: store_rss_mib - before_mib }),
      peak_rss_mib,
      restart_cpu_s,
      restart_rss_mib: await restingMib(),
      restart_peak_rss_mib: (await peakRssBytes(server.pid)) / MIB,
    };
    const about = { subject: 'queues', engine, case: name, payload_bytes, concurrency: CALLERS };
    return [{ ...about, items_per_s, ...NO_LATENCIES, ...cost, store_rss_mib, failed: 0, details }];
  });
}

/**
 * Writes log entries that only one old message keeps alive, and returns that message's id. A log that consists of
 * needed messages gets no checkpoint, so without these entries the rows would not include the memory that a checkpoint
 * takes.
 */
async function padLog(load: Load, entries: number): Promise<string> {
  const [oldest_id = ''] = await load.send(1, () => ({ delay_ms: DAY_MS }));
  for (let written = 0; written < entries; written += 2) {
    const [id = ''] = await load.send(1);
    await load.store.client.admin.cancelMessage(load.queue, id, CALL);
  }
  return oldest_id;
}

/** Cancels the message of `padLog`, and waits until a checkpoint covers the current state of the queue. */
async function causeCheckpoint(load: Load, oldest_id: string, groups: number): Promise<void> {
  const { cluster, client } = load.store;
  const [partition] = (await client.catalog.getQueue(load.queue, CALL)).partitions;
  const group = groupOfQueue(partition?.queue_id ?? 0, groups);
  const read = async (name: string): Promise<number> => {
    const value = await cluster.metric(0, `phxqueue_paxos_${name}{group="${group}"}`);
    assert(value !== null, `the store reports the metric ${name}`);
    return value;
  };
  const applied = await read('applied_instance');
  await client.admin.cancelMessage(load.queue, oldest_id, CALL);
  for (let waited_ms = 0; (await read('checkpoint_instance')) < applied; waited_ms += POLL_MS) {
    if (waited_ms > WITHIN_MS) throw new Error(`the store wrote no checkpoint within ${WITHIN_MS / 1_000} s`);
    await delay(POLL_MS);
  }
}

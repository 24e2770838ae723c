/** The part that measures what idle schedules cost, and how punctual runs are. */
import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/ts/errors.js';
import { encode, type ScheduleTimes } from '../../src/ts/protocol/messages.js';
import { latenciesOf } from '../common/latencies.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { NO_COST, type Row } from '../common/row.js';
import { measureRest } from './idle.js';
import { CALL, inBatches, PAYLOAD_BYTES, type Store, scaled, withStore } from './load.js';

const IDLE_SCHEDULES = 10_000;
const RUNNING_SCHEDULES = 100;
const QUEUE = 'scheduled';
/** The number of Paxos groups of `phxqueue serve`. */
const PAXOS_GROUPS = 16;
/** The stores first rest for this multiple of `--seconds`, in which they spread the masters over the replicas. */
const SETTLE_FACTOR = 3;

/** Measures a store with idle schedules, then with more that all run in every second, and then without any. */
export function measureSchedules(options: Options, engine: Engine): Promise<Row[]> {
  const [count, duration_ms] = [scaled(options, IDLE_SCHEDULES), options.number('seconds') * 1_000];
  const name = `${whole(count)} idle schedules`;
  progress(`queues: ${engine}, ${name}`);
  return withStore({ engine, groups: PAXOS_GROUPS }, async (store) => {
    await store.client.catalog.createQueue(QUEUE, {}, CALL);
    await declare(store, 'idle', count, (number) => {
      return { cron: `${number % 60} 0 29 2 *`, timezone: 'Europe/Berlin', every_ms: 0 };
    });
    await delay(SETTLE_FACTOR * duration_ms);
    const idle = await measureRest(store.cluster, engine, name, duration_ms);
    const running = await measureRuns(store, engine, scaled(options, RUNNING_SCHEDULES), duration_ms);
    // The baseline comes last, because a new store uses more CPU time, which would hide that of the schedules.
    await store.client.catalog.deleteQueue(QUEUE, CALL);
    await store.client.catalog.createQueue(QUEUE, {}, CALL);
    await delay(duration_ms);
    const without = await measureRest(store.cluster, engine, name, duration_ms);
    const added_cpu_percent = (idle.details?.['cpu_percent'] ?? 0) - (without.details?.['cpu_percent'] ?? 0);
    return [{ ...idle, details: { ...idle.details, added_cpu_percent } }, running];
  });
}

/** The latency runs from a run's time until a waiting worker has its message, so it includes the commit and the lease. */
async function measureRuns(store: Store, engine: Engine, count: number, duration_ms: number): Promise<Row> {
  await declare(store, 'running', count, () => ({ cron: '* * * * * *', timezone: 'Europe/Berlin', every_ms: 0 }));
  // The first runs compile the code.
  const from_ms = Date.now() + duration_ms / 4;
  const [received_ms, proposed_ms]: [number[], number[]] = [[], []];
  while (received_ms.length < count * Math.ceil(duration_ms / 1_000)) {
    const messages = await store.client.receive(QUEUE, { max: 1_000, wait_ms: 60_000, ...CALL });
    const now_ms = Date.now();
    assert(messages.length > 0, 'the schedules keep running');
    for (const { headers, sent_at_ms } of messages) {
      const header = headers.find(({ name }) => name === 'scheduled-for');
      const due_ms = Date.parse(Buffer.from(header?.value ?? []).toString());
      if (due_ms < from_ms) continue;
      received_ms.push(now_ms - due_ms);
      proposed_ms.push(sent_at_ms - due_ms);
    }
    const receipts = messages.map(({ receipt }) => receipt);
    await store.client.leases.ack(QUEUE, receipts, CALL);
  }
  const about = {
    subject: 'queues',
    engine,
    case: `${whole(count)} runs in each second`,
    payload_bytes: PAYLOAD_BYTES,
  };
  const details = { runs: received_ms.length, sent_p99_ms: latenciesOf(proposed_ms).p99_ms ?? Number.NaN };
  return { ...about, concurrency: 0, items_per_s: count, ...latenciesOf(received_ms), ...NO_COST, failed: 0, details };
}

function declare(
  store: Store,
  prefix: string,
  count: number,
  timesOf: (number: number) => ScheduleTimes,
): Promise<void> {
  return inBatches(count, 1, (_, number) => {
    const name = `${prefix}-${number}`;
    const message = encode('QueueMessage', { body: Buffer.alloc(PAYLOAD_BYTES, 'x'), key: name });
    // With `all`, a stall shows as latency instead of as a missed run.
    const definition = { times: timesOf(number), message, missed: 'all', overlap: 'queue' };
    return store.client.schedules.put(QUEUE, name, definition, CALL);
  });
}

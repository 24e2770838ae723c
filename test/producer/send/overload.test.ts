/** Batches in front of a simulated disk. This file needs a process of its own, because it replaces `performance.now`. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../src/ts/common/time/environment.js';
import { Accumulator } from '../../../src/ts/producer/send/accumulator.js';
import { CallDeadline } from '../../../src/ts/producer/send/call_deadline.js';
import { BatchEntry } from '../../../src/ts/producer/send/open_batch.js';
import type { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { VirtualClock } from '../../support/virtual_clock.js';

const ITEM = { bytes: new Uint8Array(20_000), length: 20_000, sequence: 0, due: null };
/** The disk writes one item in this time. */
const WRITE_MS = 10;
const ROUTE = { topic_id: 1, store_id: 1, queue_id: 0, addrs: [] };
const LIMITS = { items_max: 10, bytes_max: 2 ** 21, delay_ms: 0 };

class Entry extends BatchEntry {
  readonly size = 1;
  outcome = '';

  protected onEnd(result: object | null, cause: unknown) {
    const error = cause as EnqueueError;
    if (result === null) this.outcome = error.outcome_unknown ? 'unknown' : error.code;
    else this.outcome = this.deadline.expired ? 'unknown' : 'confirmed';
  }
}

function setUp(t: ExecutionContext, queues = 1) {
  const clock = new VirtualClock();
  performance.now = () => clock.monotonic_ms();
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'));
  let free_ms = 0;
  const add = async (_route: object, items: unknown[]) => {
    free_ms = Math.max(free_ms, clock.monotonic_ms()) + WRITE_MS * items.length;
    await sleep(clock, free_ms - clock.monotonic_ms());
    return {};
  };
  const addMany = (_master: object, adds: { items: unknown[] }[]) => adds.map(({ items }) => add({}, items));
  const master = queues === 1 ? null : { ip: '127.0.0.1', port: 1 };
  const cache = { master };
  const accumulator = new Accumulator({ add, addMany, masterForAddMany: () => cache.master } as never, null);
  /** Offers a multiple of the disk's rate. */
  async function offer(factor: number, duration_ms: number) {
    const entries = [];
    for (let at_ms = 0; at_ms < duration_ms; at_ms += 10 * WRITE_MS) {
      for (let count = 0; count < 10 * factor; count += 1) {
        const entry = new Entry(new CallDeadline(10_000));
        accumulator.append(`queue-${(7 * entries.length) % queues}`, ROUTE as never, entry, [ITEM], LIMITS);
        entries.push(entry);
      }
      await clock.advance(10 * WRITE_MS);
    }
    return entries;
  }
  async function countOutcomes(entries: Entry[]) {
    await clock.until('the disk is idle', () => clock.timer_count === 0);
    const counts: Record<string, number> = {};
    for (const { outcome } of entries) counts[outcome] = (counts[outcome] ?? 0) + 1;
    return counts;
  }
  return { offer, countOutcomes, master, cache, queuedMs: () => free_ms - clock.monotonic_ms() };
}

test.serial('a lasting overload is refused at once, and costs only the excess', async (t) => {
  const { offer, countOutcomes } = setUp(t);
  await offer(3, 10_000);
  const { confirmed = 0, ...failures } = await countOutcomes(await offer(3, 10_000));
  t.true(confirmed > 900, `${confirmed}`);
  t.deepEqual(Object.keys(failures), ['PROPOSE_FAST_REJECT']);
});

test.serial('items do not expire because later ones join the batches of other queues ahead of them', async (t) => {
  const { offer, countOutcomes } = setUp(t, 67);
  await offer(3, 20_000);
  const peak = await offer(3, 10_000);
  await offer(3, 10_000);
  t.deepEqual(Object.keys(await countOutcomes(peak)).sort(), ['PROPOSE_FAST_REJECT', 'confirmed']);
});

test.serial('a new master does not get the whole backlog at once', async (t) => {
  const { offer, master, queuedMs } = setUp(t, 4);
  await offer(3, 15_000);
  Object.assign(master ?? {}, { port: 2 });
  for (let step = 0; step < 20; step += 1) {
    await offer(3, 100);
    t.true(queuedMs() < 1_000, `${queuedMs()}`);
  }
});

test.serial('the queues of a lost master begin with small windows', async (t) => {
  const { offer, countOutcomes, cache, queuedMs } = setUp(t, 10);
  await countOutcomes(await offer(1, 100));
  cache.master = null;
  await offer(100, 100);
  t.true(queuedMs() < 1_200, `${queuedMs()}`);
});

test.serial('a burst that needs almost all of its time is stored whole', async (t) => {
  const { offer, countOutcomes } = setUp(t);
  t.deepEqual(await countOutcomes(await offer(98, 100)), { confirmed: 980 });
});

test.serial('the items of a burst that no longer fit make room for later ones, with a known outcome', async (t) => {
  const { offer, countOutcomes } = setUp(t);
  const burst = await offer(150, 100);
  await offer(1, 12_000);
  t.deepEqual(Object.keys(await countOutcomes(burst)), ['confirmed', 'RPC_TIMEOUT']);
});

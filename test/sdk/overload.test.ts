/** Senders in front of a simulated disk. This file needs a process of its own, because it replaces `performance.now`. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { PhxQueueError } from '../../src/ts/sdk/base/errors.js';
import { QueueSender } from '../../src/ts/sdk/sending/sender.js';
import { VirtualClock } from '../support/virtual_clock.js';

const TIMEOUT_MS = 30_000;
const DISK_BYTES_PER_MS = 2_000;
/** The disk takes 40 such messages in a second. */
const MESSAGE_BYTES = 50_000;
const STEP_MS = 250;

function setUp(t: ExecutionContext, sender_count = 1) {
  const clock = new VirtualClock();
  performance.now = () => clock.monotonic_ms();
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'));
  const disk = { free_ms: 0 };
  const letSenderAct = () => void clock.hold(nextTurn().then(() => nextTurn()));
  /** Like a node of release 0.5.0, it stores a request also after its sender has given up. */
  const call = (_name: object, { body, timeoutMs }: { body: { messages: { bytes: number }[] }; timeoutMs: number }) =>
    new Promise((resolve, reject) => {
      const bytes = body.messages.reduce((sum, each) => sum + each.bytes, 0);
      disk.free_ms = Math.max(disk.free_ms, clock.monotonic_ms()) + bytes / DISK_BYTES_PER_MS;
      const wait_ms = disk.free_ms - clock.monotonic_ms();
      if (wait_ms < timeoutMs) clock.after(wait_ms, () => resolve({ results: body.messages.map(() => ({ id: '1' })) }));
      else clock.after(timeoutMs, () => reject(new PhxQueueError('unreachable', 'late', { outcomeUnknown: true })));
    }).finally(letSenderAct);
  const transport = { call, timeout_ms: TIMEOUT_MS } as never;
  const senders = Array.from({ length: sender_count }, () => new QueueSender(transport, 'q'));
  let count = 0;
  async function send(bytes = MESSAGE_BYTES, key?: string) {
    try {
      await senders[count++ % sender_count]?.addOne({ json: { bytes, key }, bytes } as never, undefined);
      return 'confirmed';
    } catch (error) {
      const { outcomeUnknown, code } = error as PhxQueueError;
      return outcomeUnknown ? 'unknown' : code;
    }
  }
  /** Offers a multiple of the disk's rate, and returns the sends, which may be unfinished. */
  async function offer(factor: number, duration_ms: number, key?: string) {
    const sends = [];
    for (let at_ms = 0; at_ms < duration_ms; at_ms += STEP_MS) {
      for (let left = 10 * factor; left > 0; left -= 1) sends.push(send(MESSAGE_BYTES, key));
      await clock.advance(STEP_MS);
    }
    return sends;
  }
  async function countOutcomes(sends: Promise<string>[]) {
    const counts: Record<string, number> = {};
    for (const outcome of await clock.finish(Promise.all(sends))) counts[outcome] = (counts[outcome] ?? 0) + 1;
    return counts;
  }
  return { clock, disk, send, offer, countOutcomes };
}

for (const [factor, senders, key] of [
  [2, 1, undefined],
  [5, 4, undefined],
  [5, 1, 'one key'],
] as const) {
  test.serial(
    `only the excess of ${factor} times the capacity is refused (senders: ${senders}, ${key ?? 'no key'})`,
    async (t) => {
      const { offer, countOutcomes } = setUp(t, senders);
      await offer(factor, 40_000, key);
      const peak = await offer(factor, 40_000, key);
      await offer(0.5, 3_000, key);
      t.deepEqual(await countOutcomes(await offer(0.5, 5_000, key)), { confirmed: 100 });
      const { confirmed = 0, overloaded = 0, unknown = 0, timeout = 0 } = await countOutcomes(peak);
      t.true(confirmed > 0.9 * 1_600, `${confirmed}`);
      t.is(unknown, 0);
      t.true(timeout < overloaded / 20, `${timeout} late failures`);
    },
  );
}

test.serial('a burst that needs almost all of its time is stored whole', async (t) => {
  const { send, countOutcomes } = setUp(t);
  t.deepEqual(await countOutcomes(Array.from({ length: 1_190 }, () => send())), { confirmed: 1_190 });
});

test.serial('an outage during a backlog does not count as a low rate', async (t) => {
  const { disk, offer, countOutcomes } = setUp(t);
  const before = await offer(2, 6_000);
  disk.free_ms += 12_000;
  t.deepEqual(await countOutcomes([...before, ...(await offer(0.8, 30_000))]), { confirmed: 1_440 });
});

test.serial('the rate of a light load does not limit a later burst', async (t) => {
  const { offer, countOutcomes } = setUp(t);
  await offer(0.1, 20_000, 'key');
  t.deepEqual(await countOutcomes(await offer(10, 2_500, 'key')), { confirmed: 1_000 });
});

test.serial('the rate of large messages does not limit the number of small ones', async (t) => {
  const { send, offer, countOutcomes } = setUp(t);
  await offer(2, 10_000);
  t.deepEqual(await countOutcomes(Array.from({ length: 5_000 }, () => send(100))), { confirmed: 5_000 });
});

test.serial('when the rate falls, the sends that no longer fit fail with a known outcome', async (t) => {
  const { disk, offer, countOutcomes } = setUp(t);
  const sends = await offer(3, 20_000);
  for (let step = 0; step < 120; step += 1) {
    disk.free_ms += STEP_MS / 3;
    sends.push(...(await offer(3, STEP_MS)));
  }
  const { timeout = 0, unknown = 0 } = await countOutcomes(sends);
  t.true(timeout > 0);
  t.is(unknown, 0);
});

test.serial('confirmations resume if an overload follows an outage that has outlasted the time limit', async (t) => {
  const { disk, offer, countOutcomes } = setUp(t);
  disk.free_ms = 32_000;
  await offer(2, 60_000);
  const later = await offer(2, 20_000);
  await offer(2, 30_000);
  const { confirmed = 0, unknown = 0 } = await countOutcomes(later);
  t.true(confirmed > 500, `${confirmed}`);
  t.is(unknown, 0);
});

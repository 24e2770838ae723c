/** The gateway's admission of sends, in front of a simulated disk and in virtual time. */
import test from 'ava';
import { sleep } from '../../../src/ts/common/time/environment.js';
import { SendAdmission } from '../../../src/ts/gateway/api/sending/send_admission.js';
import { like } from '../../support/like.js';
import { VirtualClock } from '../../support/virtual_clock.js';

/** The disk writes one send in this time, and so 50 in a second. */
const WRITE_MS = 20;
const SEND_BYTES = 100_000;

function setUp() {
  const clock = new VirtualClock();
  const admission = new SendAdmission(clock);
  const disk = { free_ms: 0 };
  /** A send ends as "unknown" if it is stored after its caller has left. */
  async function send({ queue = 'q', patience_ms = Infinity, states_time = false } = {}) {
    const began_ms = clock.monotonic_ms();
    const leftMs = () => began_ms + patience_ms - clock.monotonic_ms();
    const caller = {
      get is_gone() {
        return leftMs() <= 0;
      },
      get left_ms() {
        return states_time ? leftMs() : Infinity;
      },
    };
    const admitted = await admission.begin(queue, SEND_BYTES, caller);
    if (admitted !== null) {
      disk.free_ms = Math.max(disk.free_ms, clock.monotonic_ms()) + WRITE_MS;
      await sleep(clock, disk.free_ms - clock.monotonic_ms());
      admission.end(admitted);
    }
    const outcome = admitted === null ? 'refused' : caller.is_gone ? 'unknown' : 'confirmed';
    return { outcome, took_ms: clock.monotonic_ms() - began_ms };
  }
  /** Offers a multiple of the disk's rate, and returns the sends, which may be unfinished. */
  async function offer(factor: number, duration_ms: number, options = {}) {
    const sends = [];
    for (let at_ms = 0; at_ms < duration_ms; at_ms += 10 * WRITE_MS) {
      for (let count = 0; count < 10 * factor; count += 1) sends.push(send(options));
      await clock.advance(10 * WRITE_MS);
    }
    return sends;
  }
  async function countOutcomes(sends: ReturnType<typeof send>[]) {
    const ended = await clock.finish(Promise.all(sends));
    const count = (wanted: string) => ended.filter(({ outcome }) => outcome === wanted).length;
    const longest_ms = Math.max(...ended.map(({ took_ms }) => took_ms));
    return { confirmed: count('confirmed'), refused: count('refused'), unknown: count('unknown'), longest_ms };
  }
  return { clock, disk, send, offer, countOutcomes };
}

for (const [callers, options] of [
  ['wait without a limit', {}],
  ['hang up after three seconds', { patience_ms: 3_000 }],
  ['state their time limit', { patience_ms: 5_000, states_time: true }],
] as const) {
  test(`a lasting overload is refused early, and costs only the excess, if callers ${callers}`, async (t) => {
    const { offer, countOutcomes } = setUp();
    await offer(5, 5_000, options);
    await offer(2, 42_000, options);
    const peak = await offer(5, 10_000, options);
    await offer(0.5, 2_000, options);
    like(t, await countOutcomes(await offer(0.5, 2_000, options)), { refused: 0, unknown: 0 });
    const { confirmed, unknown, longest_ms } = await countOutcomes(peak);
    t.true(confirmed >= 490, `${confirmed}`);
    t.is(unknown, 0);
    t.true(longest_ms < 2_000, `${longest_ms}`);
  });
}

test('the first refusals of an overload come at once, and a lighter load is accepted right after a short peak', async (t) => {
  const { clock, offer, countOutcomes } = setUp();
  const peak = await offer(5, 5_000);
  await offer(0.5, 1_000);
  like(t, await countOutcomes(await offer(0.5, 4_000)), { refused: 0 });
  const refused = (await clock.finish(Promise.all(peak))).filter(({ outcome }) => outcome === 'refused');
  t.deepEqual(new Set(refused.map(({ took_ms }) => took_ms)), new Set([0]));
});

test('a burst that takes nine seconds is stored whole, and another queue does not wait behind it', async (t) => {
  const { clock, send, countOutcomes } = setUp();
  const burst = Array.from({ length: 450 }, () => send());
  await clock.advance(2_000);
  t.true((await countOutcomes([send({ queue: 'other' })])).longest_ms < 600);
  like(t, await countOutcomes(burst), { confirmed: 450 });
  t.is(clock.timer_count, 0);
});

test('one impatient caller does not cut short the wait of a burst', async (t) => {
  const { send, countOutcomes } = setUp();
  const burst = Array.from({ length: 400 }, (_, at) => send(at === 200 ? { patience_ms: 3_000 } : {}));
  like(t, await countOutcomes(burst), { confirmed: 399 });
});

test("a store's quick refusal lets one more send start, and not all", async (t) => {
  const admission = new SendAdmission(new VirtualClock());
  const begin = async () => admission.begin('q', 2 ** 20, { is_gone: false, left_ms: Infinity });
  const first = await begin();
  let started = 0;
  for (let count = 0; count < 5; count += 1) void begin().then(() => started++);
  admission.end(first as never, true);
  await new Promise(setImmediate);
  t.is(started, 1);
});

test('the sends that arrive during an outage of fifteen seconds are all stored', async (t) => {
  const { disk, offer, countOutcomes } = setUp();
  disk.free_ms = 15_000;
  like(t, await countOutcomes(await offer(0.5, 30_000)), { confirmed: 750 });
});

test('a send that cannot start is refused while its caller still waits', async (t) => {
  const { disk, send, offer, countOutcomes } = setUp();
  disk.free_ms = 20_000;
  await offer(1, 1_000);
  const { refused, longest_ms } = await countOutcomes([send({ patience_ms: 2_000, states_time: true })]);
  t.is(refused, 1);
  t.true(longest_ms < 2_000);
});

test('a send whose caller has left while it waited is not stored', async (t) => {
  const { send, countOutcomes } = setUp();
  const burst = Array.from({ length: 45 }, () => send());
  like(t, await countOutcomes([...burst, send({ patience_ms: 50 })]), { confirmed: 45, refused: 1 });
});

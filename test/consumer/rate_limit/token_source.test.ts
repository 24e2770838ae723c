/**
 * Processes share a rate limit by taking tokens from a bucket on the store. Without the store, each process falls back
 * to a fixed share of the limit.
 */
import { setMaxListeners } from 'node:events';
import test, { type ExecutionContext } from 'ava';
import { TokenBucket } from '../../../src/ts/common/throttling/token_bucket.js';
import { sleep } from '../../../src/ts/common/time/environment.js';
import { type TokenAnswer, TokenSource } from '../../../src/ts/consumer/rate_limit/token_source.js';
import { VirtualClock } from '../../support/virtual_clock.js';

const MINUTE_MS = 60_000;
const LIMIT_PER_MIN = 600;
const PROCESSES = 6;
/** Number of items that a busy process always has waiting. */
const BACKLOG = 50;

/**
 * Simulates several processes under one limit, in virtual time. The store is a token bucket that answers after 1 ms.
 */
class Cluster {
  readonly time = new VirtualClock();
  readonly handled_at_ms: number[] = [];
  readonly handled: number[] = [];
  #bucket = new TokenBucket(LIMIT_PER_MIN, 0);
  answer: 'tokens' | 'unavailable' | 'unsupported' = 'tokens';
  #seed = 1;

  /** Simulates a new master, which starts with a new bucket. */
  failOver(): void {
    this.#bucket = new TokenBucket(LIMIT_PER_MIN, this.time.monotonic_ms());
  }

  source(fraction = 1 / PROCESSES): TokenSource {
    return new TokenSource({
      limit_per_min: LIMIT_PER_MIN,
      fraction,
      request: async (wanted): Promise<TokenAnswer> => {
        await sleep(this.time, 1);
        if (this.answer !== 'tokens') return this.answer;
        return this.#bucket.take(wanted, LIMIT_PER_MIN, this.time.monotonic_ms());
      },
      random: () => {
        this.#seed = (this.#seed * 48_271) % 2_147_483_647;
        return this.#seed / 2_147_483_647;
      },
      now_ms: () => this.time.monotonic_ms(),
      pause: (wait_ms) => sleep(this.time, wait_ms),
    });
  }

  /** Runs a process that has more items than the limit allows, until `signal` fires. */
  busy(process: number, signal: AbortSignal, share?: number): void {
    const source = this.source(share);
    setMaxListeners(0, signal);
    for (let n = 0; n < BACKLOG; n += 1) void this.#handle(process, source, signal, 0);
  }

  /** Runs a process that gets an item every `gap_ms`. */
  idle(process: number, gap_ms: number, signal: AbortSignal): void {
    void this.#handle(process, this.source(), signal, gap_ms);
  }

  async #handle(process: number, source: TokenSource, signal: AbortSignal, gap_ms: number): Promise<void> {
    while (await source.take(1, signal)) {
      this.handled_at_ms.push(this.time.monotonic_ms());
      this.handled[process] = (this.handled[process] ?? 0) + 1;
      if (gap_ms > 0) await sleep(this.time, gap_ms);
    }
  }

  /** Returns the number of items handled in the minute after `start_ms`. */
  minuteFrom(start_ms: number): number {
    return this.handled_at_ms.filter((at_ms) => at_ms > start_ms && at_ms <= start_ms + MINUTE_MS).length;
  }
}

/** Asserts that every sliding minute is within 5% of the limit. */
function assertExact(t: ExecutionContext, cluster: Cluster, end_ms: number): void {
  const minutes: number[] = [];
  for (let start_ms = 1_000; start_ms + MINUTE_MS <= end_ms; start_ms += 1_000) {
    minutes.push(cluster.minuteFrom(start_ms));
  }
  const [least, most] = [Math.min(...minutes), Math.max(...minutes)];
  t.log(
    `limit ${LIMIT_PER_MIN}/min; ${minutes.length} minutes: ${least} to ${most}; each: ${cluster.handled.join(' ')}`,
  );
  t.true(least >= LIMIT_PER_MIN * 0.95);
  t.true(most <= LIMIT_PER_MIN * 1.05);
}

const END_MS = 3 * MINUTE_MS;

test('meets the limit under even load, and gives each process a fair share', async (t) => {
  const cluster = new Cluster();
  const { signal } = new AbortController();
  for (let process = 0; process < PROCESSES; process += 1) cluster.busy(process, signal);
  await cluster.time.advanceTo(END_MS);
  assertExact(t, cluster, END_MS);
  t.true(Math.min(...cluster.handled) > Math.max(...cluster.handled) / 2);
});

test('lets one busy process use the tokens that the others leave', async (t) => {
  const cluster = new Cluster();
  const { signal } = new AbortController();
  cluster.busy(0, signal);
  for (let process = 1; process < PROCESSES; process += 1) cluster.idle(process, 1_500, signal);
  await cluster.time.advanceTo(END_MS);
  assertExact(t, cluster, END_MS);
});

test('meets the limit while processes leave and join', async (t) => {
  const cluster = new Cluster();
  const [dies, stays] = [new AbortController(), new AbortController()];
  for (let process = 0; process < PROCESSES; process += 1) {
    cluster.busy(process, process < 2 ? dies.signal : stays.signal);
  }
  await cluster.time.advanceTo(END_MS / 3);
  dies.abort();
  await cluster.time.advanceTo((END_MS * 2) / 3);
  cluster.busy(PROCESSES, stays.signal);
  await cluster.time.advanceTo(END_MS);
  assertExact(t, cluster, END_MS);
  t.true((cluster.handled[PROCESSES] ?? 0) > 50);
});

test('meets the limit across failovers', async (t) => {
  const cluster = new Cluster();
  const { signal } = new AbortController();
  for (let process = 0; process < PROCESSES; process += 1) cluster.busy(process, signal);
  for (let end_ms = 5_000; end_ms <= END_MS; end_ms += 5_000) {
    await cluster.time.advanceTo(end_ms);
    cluster.failOver();
  }
  assertExact(t, cluster, END_MS);
});

test('divides the limit evenly if the store does not support tokens', async (t) => {
  const cluster = new Cluster();
  cluster.answer = 'unsupported';
  const { signal } = new AbortController();
  for (let process = 0; process < PROCESSES; process += 1) cluster.busy(process, signal);
  await cluster.time.advanceTo(END_MS);
  assertExact(t, cluster, END_MS);
});

test('falls back to the fixed share during a long outage, and returns to the store afterwards', async (t) => {
  const cluster = new Cluster();
  const { signal } = new AbortController();
  cluster.busy(0, signal);
  await cluster.time.advanceTo(MINUTE_MS);
  cluster.answer = 'unavailable';
  await cluster.time.advanceTo(MINUTE_MS + 4_000);
  t.is(cluster.minuteFrom(MINUTE_MS + 1_000), 0);
  await cluster.time.advanceTo(3 * MINUTE_MS);
  t.true(Math.abs(cluster.minuteFrom(2 * MINUTE_MS) - LIMIT_PER_MIN / PROCESSES) <= 5);
  cluster.answer = 'tokens';
  await cluster.time.advanceTo(4 * MINUTE_MS + 2_000);
  t.true(cluster.minuteFrom(3 * MINUTE_MS + 2_000) >= LIMIT_PER_MIN * 0.95);
});

test('meets a very low limit to within two items', async (t) => {
  const time = new VirtualClock();
  const bucket = new TokenBucket(6, 0);
  let handled = 0;
  const source = new TokenSource({
    limit_per_min: 6,
    fraction: 1,
    request: async (wanted) => bucket.take(wanted, 6, time.monotonic_ms()),
    now_ms: () => time.monotonic_ms(),
    pause: (wait_ms) => sleep(time, wait_ms),
  });
  const { signal } = new AbortController();
  void (async () => {
    while (await source.take(1, signal)) handled += 1;
  })();
  await time.advanceTo(10 * MINUTE_MS);
  t.true(handled >= 58 && handled <= 60, `${handled}`);
});

test('grants nothing to an aborted caller, and does not let it block the others', async (t) => {
  const cluster = new Cluster();
  const source = cluster.source();
  const stop = new AbortController();
  const { signal } = new AbortController();
  const first = source.take(1_000, stop.signal);
  const second = source.take(1, signal);
  stop.abort();
  t.false(await first);
  await cluster.time.advanceTo(1_000);
  t.true(await second);
  t.false(await source.take(1, stop.signal));
});

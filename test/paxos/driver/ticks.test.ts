import test from 'ava';
import { Ticks } from '../../../src/ts/paxos/driver/ticks.js';

/** Time that goes on only from one timer to the next. */
class Clock {
  now_ms = 1_000;
  #timers: { readonly at_ms: number; readonly run: () => void }[] = [];

  monotonic_ms(): number {
    return this.now_ms;
  }

  after(delay_ms: number, run: () => void): () => void {
    const timer = { at_ms: this.now_ms + delay_ms, run };
    this.#timers.push(timer);
    return () => {
      this.#timers = this.#timers.filter((other) => other !== timer);
    };
  }

  get waiting(): number {
    return this.#timers.length;
  }

  /** Runs the timers that are due in so many milliseconds. */
  pass(duration_ms: number): void {
    const until_ms = this.now_ms + duration_ms;
    for (;;) {
      const [next] = this.#timers.sort((a, b) => a.at_ms - b.at_ms);
      if (next === undefined || next.at_ms > until_ms) break;
      this.#timers.shift();
      this.now_ms = next.at_ms;
      next.run();
    }
    this.now_ms = until_ms;
  }
}

const GROUPS = 3;

/** Ticks of three groups; `quiet_for_ms` says for how long each is quiet after a tick. */
function ticking(quiet_for_ms: readonly number[]): {
  readonly clock: Clock;
  readonly ticks: Ticks;
  readonly heard: { readonly at_ms: number; readonly groups: readonly number[] }[];
} {
  const clock = new Clock();
  const heard: { readonly at_ms: number; readonly groups: readonly number[] }[] = [];
  const ticks: Ticks = new Ticks(GROUPS, clock, () => {
    const { now_ms } = clock;
    const groups = [...ticks.due(now_ms)];
    heard.push({ at_ms: now_ms, groups });
    for (const group of groups) ticks.heed(group, now_ms + (quiet_for_ms[group] ?? 0), now_ms);
  });
  ticks.start();
  return { clock, ticks, heard };
}

test('a group hears of the time when it wants to, and no other with it', (t) => {
  const { clock, heard } = ticking([60, 70, 1_000]);
  clock.pass(200);
  const [first, ...later] = heard;
  t.deepEqual(first?.groups, [0, 1, 2]);
  const begun_ms = first?.at_ms ?? 0;
  t.deepEqual(
    later.map(({ at_ms, groups }) => [at_ms - begun_ms, groups]),
    [
      [62, [0]],
      [72, [1]],
      [124, [0]],
      [144, [1]],
    ],
  );
});

test('groups that are quiet for long leave a tick now and then for the others', (t) => {
  const { clock, heard } = ticking([10_000, 10_000, 10_000]);
  clock.pass(1_100);
  t.true(heard.length >= 10 && heard.length <= 12);
  t.deepEqual(new Set(heard.slice(1).flatMap(({ groups }) => groups)), new Set());
});

test('a group that waits for something hears of the time all the while, from when it begins to', (t) => {
  const { clock, ticks, heard } = ticking([10_000, 10_000, 10_000]);
  clock.pass(30);
  heard.splice(0);
  const began_ms = clock.now_ms;
  for (let step = 0; step < 50; step += 1) ticks.heed(1, Number.NEGATIVE_INFINITY, clock.now_ms);
  t.is(clock.waiting, 1);
  clock.pass(50);
  t.deepEqual(heard[0], { at_ms: began_ms + 25, groups: [1] });
});

test('a group whose time is over, and that nothing helps, costs no more than one that waits', (t) => {
  const { clock, heard } = ticking([-5, 10_000, 10_000]);
  clock.pass(1_000);
  t.true(heard.length <= 40);
});

test('there are no ticks before the start, after the end, or because of what a tick does', (t) => {
  const { clock, ticks, heard } = ticking([30, 30, 30]);
  clock.pass(100);
  const { length } = heard;
  ticks.stop();
  clock.pass(1_000);
  t.is(heard.length, length);
  t.is(clock.waiting, 0);
});

test('a tick reports how late it is', (t) => {
  let now_ms = 0;
  const timers: { readonly at_ms: number; readonly run: () => void }[] = [];
  const after = (delay_ms: number, run: () => void): (() => void) => {
    timers.push({ at_ms: now_ms + delay_ms, run });
    return () => undefined;
  };
  const reported: number[] = [];
  new Ticks(1, { monotonic_ms: () => now_ms, after }, (late_ms) => reported.push(late_ms)).start();
  for (const late_ms of [0, 400, -1]) {
    const timer = timers.shift();
    now_ms = (timer?.at_ms ?? 0) + late_ms;
    timer?.run();
  }
  t.deepEqual(reported, [0, 400, 0]);
});

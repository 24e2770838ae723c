/**
 * `Ticks` uses one timer to give each Paxos group of a replica its clock ticks: often while the group is busy, and
 * otherwise only at its next deadline.
 */
import test from 'ava';
import { Ticks } from '../../../src/ts/paxos/driver/ticks.js';
import { VirtualClock } from '../../support/virtual_clock.js';

const GROUPS = 3;

/** Starts ticks for three groups. After each of its ticks, a group is idle for its entry in `quiet_for_ms`. */
function startTicks(quiet_for_ms: readonly number[]): {
  readonly clock: VirtualClock;
  readonly ticks: Ticks;
  readonly fired: { readonly at_ms: number; readonly groups: readonly number[] }[];
} {
  const clock = new VirtualClock(1_000);
  const fired: { readonly at_ms: number; readonly groups: readonly number[] }[] = [];
  const ticks: Ticks = new Ticks(GROUPS, clock, () => {
    const now_ms = clock.monotonic_ms();
    const groups = [...ticks.due(now_ms)];
    fired.push({ at_ms: now_ms, groups });
    for (const group of groups) ticks.update(group, now_ms + (quiet_for_ms[group] ?? 0), now_ms);
  });
  ticks.start();
  return { clock, ticks, fired };
}

test('ticks each group at its own deadline, without ticking the others', (t) => {
  const { clock, fired } = startTicks([60, 70, 1_000]);
  clock.advanceSync(200);
  const [first, ...later] = fired;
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

test('ticks the node periodically while all groups are idle', (t) => {
  const { clock, fired } = startTicks([10_000, 10_000, 10_000]);
  clock.advanceSync(1_100);
  t.true(fired.length >= 10 && fired.length <= 12);
  t.deepEqual(new Set(fired.slice(1).flatMap(({ groups }) => groups)), new Set());
});

test('ticks a group within 25 ms after it becomes busy, using one timer', (t) => {
  const { clock, ticks, fired } = startTicks([10_000, 10_000, 10_000]);
  clock.advanceSync(30);
  fired.splice(0);
  const began_ms = clock.monotonic_ms();
  for (let step = 0; step < 50; step += 1) ticks.update(1, Number.NEGATIVE_INFINITY, clock.monotonic_ms());
  t.is(clock.timer_count, 1);
  clock.advanceSync(50);
  t.deepEqual(fired[0], { at_ms: began_ms + 25, groups: [1] });
});

test('ticks a group whose deadline stays in the past no more often than a busy group', (t) => {
  const { clock, fired } = startTicks([-5, 10_000, 10_000]);
  clock.advanceSync(1_000);
  t.true(fired.length <= 40);
});

test('stop cancels the timer and ends the ticks', (t) => {
  const { clock, ticks, fired } = startTicks([30, 30, 30]);
  clock.advanceSync(100);
  const { length } = fired;
  ticks.stop();
  clock.advanceSync(1_000);
  t.is(fired.length, length);
  t.is(clock.timer_count, 0);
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

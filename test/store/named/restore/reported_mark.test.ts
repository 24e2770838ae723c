import test from 'ava';
import { ReportedMark } from '../../../../src/ts/store/features/restores/master/reported_mark.js';

const START_MS = 1_800_000_000_000;
const HOUR_MS = 3_600_000;

function setUp() {
  const clock = { elapsed_ms: 0, ahead_ms: 0 };
  const wall_ms = (): number => START_MS + clock.elapsed_ms + clock.ahead_ms;
  return { clock, wall_ms, reported: new ReportedMark({ monotonic_ms: () => clock.elapsed_ms, wall_ms }) };
}

test('a mark ages although it is reported again, and a late report of an older one changes nothing', (t) => {
  const { clock, reported } = setUp();
  t.is(reported.read(), null);
  reported.note(START_MS - 500);
  clock.elapsed_ms = 9_000;
  reported.note(START_MS - 500);
  reported.note(START_MS - HOUR_MS);
  t.deepEqual(reported.read(), { at_ms: START_MS - 500, age_ms: 9_500 });
});

test('a mark from the future is ignored, unless the clocks differ only a little', (t) => {
  const { reported } = setUp();
  reported.note(START_MS + HOUR_MS);
  t.is(reported.read(), null);
  reported.note(START_MS + 1_000);
  t.deepEqual(reported.read(), { at_ms: START_MS + 1_000, age_ms: 0 });
});

test('after a reset of the time, the last mark keeps its age, and a new mark with an earlier time replaces it', (t) => {
  const { clock, wall_ms, reported } = setUp();
  clock.ahead_ms = HOUR_MS;
  const at_ms = wall_ms();
  reported.note(at_ms);
  clock.ahead_ms = 0;
  clock.elapsed_ms = 60_000;
  t.deepEqual(reported.read(), { at_ms, age_ms: 60_000 });
  reported.note(wall_ms());
  t.deepEqual(reported.read(), { at_ms: START_MS + 60_000, age_ms: 0 });
});

test('a repeated report does not make a mark new when the time reaches it a second time', (t) => {
  const { clock, reported } = setUp();
  reported.note(START_MS);
  Object.assign(clock, { elapsed_ms: HOUR_MS, ahead_ms: -HOUR_MS });
  reported.note(START_MS);
  t.is(reported.read()?.age_ms, HOUR_MS);
});

/** Tests the clock by which a lock server times leases. The "replicated time" is the newest reading in the log. */
import test from 'ava';
import { GroupClock } from '../../src/ts/replica/group_clock.js';

const SELF = 1;
const OTHER = 2;

test('reads the newest replicated time plus the locally elapsed time', (t) => {
  let now_ms = 5_000;
  const clock = new GroupClock(() => now_ms, SELF);
  t.is(clock.now_ms(), 0);
  now_ms += 10.7;
  t.is(clock.now_ms(), 10);
  clock.applied(700, OTHER);
  t.is(clock.now_ms(), 700);
  now_ms += 100;
  t.is(clock.now_ms(), 800);
});

test('the replication delay of its own commands does not slow the clock', (t) => {
  let now_ms = 0;
  const clock = new GroupClock(() => now_ms, SELF);
  for (let i = 0; i < 100; i += 1) {
    const time_ms = clock.now_ms();
    now_ms += 5;
    clock.applied(time_ms, SELF);
  }
  t.is(clock.now_ms(), 500);
});

test('adopts the time of another master, even if that time is earlier', (t) => {
  let now_ms = 0;
  const clock = new GroupClock(() => now_ms, SELF);
  clock.applied(1_000, OTHER);
  now_ms += 500;
  t.is(clock.now_ms(), 1_500);
  // This replica lost leadership. The new master applied time 1000 slightly later, so its clock lags.
  clock.applied(1_490, OTHER);
  t.is(clock.now_ms(), 1_490);
});

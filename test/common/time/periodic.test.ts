import test from 'ava';
import { PeriodicTasks } from '../../../src/ts/common/time/periodic.js';
import { VirtualClock } from '../../support/virtual_clock.js';

test('tasks that start at different times share one timer and their wake-ups', (t) => {
  const clock = new VirtualClock(1_000);
  const tasks = new PeriodicTasks(clock);
  const runs: string[] = [];
  tasks.every(1_000, () => runs.push(`slow ${clock.monotonic_ms()}`));
  clock.advanceSync(130);
  tasks.every(500, () => runs.push(`fast ${clock.monotonic_ms()}`));
  t.is(clock.timer_count, 1);
  clock.advanceSync(1_000);
  t.deepEqual(runs, ['fast 1502', 'slow 2002', 'fast 2002']);
});

test('a stopped task does not run, even if it is due in the same wake-up', (t) => {
  const clock = new VirtualClock(1_000);
  const tasks = new PeriodicTasks(clock);
  const first = tasks.every(100, () => {
    first.stop();
    second.stop();
  });
  const second = tasks.every(100, () => t.fail('the stopped task ran'));
  clock.advanceSync(1_000);
  t.is(clock.timer_count, 0);
});

/**
 * `ClockWatch` compares the wall clock with the monotonic clock. A jump between the two can mean that the machine was
 * suspended, so that a lease has expired unnoticed.
 */
import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { ClockWatch } from '../../../src/ts/paxos/driver/clock_watch.js';

/** Fake clocks. `pauses_ms` lists how long the process is descheduled before each of the next reads. */
class Clocks {
  pauses_ms: number[] = [];
  wall_offset_ms = 1e12;
  #now_ms = 0;

  monotonic_ms(): number {
    this.#now_ms += this.pauses_ms.shift() ?? 0;
    return this.#now_ms;
  }

  wall_ms(): number {
    return this.monotonic_ms() + this.wall_offset_ms;
  }
}

function watchOf(clocks: Clocks): ClockWatch {
  return new ClockWatch(clocks, 15, SILENT_LOGGER);
}

const PAUSES_MS = [[200], [0, 200], [0, 0, 200], [0, 200, 200, 0, 200]];

test('being descheduled between the reads of the two clocks is not a jump', (t) => {
  for (const pauses_ms of PAUSES_MS) {
    const clocks = new Clocks();
    clocks.pauses_ms = [...pauses_ms];
    const watch = watchOf(clocks);
    t.false(watch.jumped());
    clocks.pauses_ms = [...pauses_ms];
    t.deepEqual([watch.jumped(), watch.jumped()], [false, false]);
  }
});

test('a real jump is reported once, even if the process is descheduled for just as long', (t) => {
  for (const jump_ms of [200, -200]) {
    for (const pauses_ms of PAUSES_MS) {
      const clocks = new Clocks();
      const watch = watchOf(clocks);
      clocks.wall_offset_ms += jump_ms;
      clocks.pauses_ms = [...pauses_ms];
      t.deepEqual([watch.jumped(), watch.jumped()], [true, false]);
    }
  }
});

test('a check ends even if every reading is interrupted', (t) => {
  const clocks = new Clocks();
  const watch = watchOf(clocks);
  clocks.pauses_ms = new Array<number>(1_000).fill(100);
  t.true(watch.jumped());
  t.true(clocks.pauses_ms.length > 900);
});

test('the cheap check notices a jump, and leaves it for the exact check to report', (t) => {
  const clocks = new Clocks();
  const watch = watchOf(clocks);
  t.true(watch.isSteadyAt(clocks.monotonic_ms()));
  clocks.wall_offset_ms += 16;
  t.false(watch.isSteadyAt(clocks.monotonic_ms()));
  t.true(watch.jumped());
  t.true(watch.isSteadyAt(clocks.monotonic_ms()));
});

// Copies of a producer that start from one memory snapshot. The tests are serial, because they replace the clocks.
import crypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import { mock } from 'node:test';
import test from 'ava';
import { Sequences } from '../../../src/ts/producer/send/sequences.js';

const QUEUE = 'queue';

test.afterEach.always(() => {
  mock.restoreAll();
  syncBuiltinESMExports();
});

/** Stops both clocks. They move only when the test changes the result. */
function stopClocks(): { wall_ms: number; monotonic_ms: number } {
  const clocks = { wall_ms: Date.now(), monotonic_ms: 1_000 };
  mock.method(Date, 'now', () => clocks.wall_ms);
  mock.method(performance, 'now', () => clocks.monotonic_ms);
  return clocks;
}

/** Numbers an item, sends it and settles it. Returns its producer id. */
function enqueue(sequences: Sequences): bigint {
  const sequence = sequences.allocate(QUEUE);
  const { producer_id } = sequences.sequencing(QUEUE, [sequence]);
  sequences.settle(QUEUE, sequence);
  return producer_id;
}

for (const [name, wall_ms, monotonic_ms] of [
  ['a restore that continues the monotonic clock', 5_000, 0],
  ['a restore on a machine with another monotonic clock', 0, 5_000],
  ['more than ten minutes on both clocks', 601_000, 601_000],
] as const) {
  test.serial(`a producer takes one new id after ${name}`, (t) => {
    const [clocks, sequences] = [stopClocks(), new Sequences()];
    const before = enqueue(sequences);
    clocks.wall_ms += wall_ms;
    clocks.monotonic_ms += monotonic_ms;
    const after = enqueue(sequences);
    t.not(after, before);
    t.is(enqueue(sequences), after);
  });
}

test.serial('a producer keeps its id after it has retried an item for more than ten minutes', (t) => {
  const [clocks, sequences] = [stopClocks(), new Sequences()];
  const sequence = sequences.allocate(QUEUE);
  const ids = new Set<bigint>();
  for (let minute = 0; minute < 20; minute += 1) {
    ids.add(sequences.sequencing(QUEUE, [sequence]).producer_id);
    clocks.wall_ms += 60_000;
    clocks.monotonic_ms += 60_000;
  }
  sequences.settle(QUEUE, sequence);
  t.is(ids.add(enqueue(sequences)).size, 1);
});

test.serial('a producer changes its id only once no item of the queue can be retried', (t) => {
  const [clocks, sequences] = [stopClocks(), new Sequences()];
  const sequence = sequences.allocate(QUEUE);
  const { producer_id } = sequences.sequencing(QUEUE, [sequence]);
  clocks.wall_ms += 5_000;
  enqueue(sequences);
  t.is(sequences.sequencing(QUEUE, [sequence]).producer_id, producer_id);
  sequences.settle(QUEUE, sequence);
  t.not(enqueue(sequences), producer_id);
});

for (const clock of ['wall_ms', 'monotonic_ms'] as const) {
  test.serial(`producers with the same random numbers take different ids if their ${clock} differs`, (t) => {
    mock.method(crypto, 'randomBytes', (size: number) => Buffer.alloc(size));
    syncBuiltinESMExports();
    const clocks = stopClocks();
    const first = enqueue(new Sequences());
    clocks[clock] += 1;
    t.not(enqueue(new Sequences()), first);
  });
}

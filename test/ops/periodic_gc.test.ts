// One test at a time: each depends on the collections of its process.
import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { GC_HEAP_BYTES_MAX, PeriodicGc, type PeriodicGcOptions } from '../../src/ts/ops/periodic_gc.js';
import { collect } from '../support/collector.js';

/** The looks, of six, at which a collection was begun. Without `between` they share a turn, in which no WeakRef is cleared. */
async function begunAt(parts: Partial<PeriodicGcOptions>, between?: () => void): Promise<number[]> {
  const begun: number[] = [];
  let look = 1;
  const busy = { work: () => look, heapBytes: () => GC_HEAP_BYTES_MAX };
  const keeper = new PeriodicGc({ beginCollection: () => begun.push(look), ...busy, ...parts });
  for (; look <= 6; look += 1) {
    keeper.look();
    if (between !== undefined) await nextTurn().then(between);
  }
  return begun;
}

test.serial('the heap of a store that works is collected at every second look', async (t) => {
  t.deepEqual(await begunAt({}), [2, 4, 6]);
});

test.serial('small collections do not count', async (t) => {
  t.notDeepEqual(await begunAt({}, () => collect({ type: 'minor' })), []);
});

test.serial('nothing is begun where V8 collects by itself', async (t) => {
  t.deepEqual(await begunAt({}, () => collect()), []);
});

test.serial('a store at rest, and a large heap, are left alone', async (t) => {
  t.deepEqual(await begunAt({ work: () => 7 }), []);
  t.deepEqual(await begunAt({ heapBytes: () => GC_HEAP_BYTES_MAX + 1 }), []);
});

test.serial('keepers that start together collect at different times, at least twice a minute, until they stop', (t) => {
  mock.timers.enable({ apis: ['setTimeout'] });
  t.teardown(() => mock.timers.reset());
  let now_s = 0;
  const runUntil = (end_s: number): void => {
    for (; now_s < end_s; now_s += 1) mock.timers.tick(1_000);
  };
  const first_s: number[] = [];
  const second_s: number[] = [];
  const keepers = [first_s, second_s].map((begun_s) =>
    new PeriodicGc({ work: () => now_s, heapBytes: () => 0, beginCollection: () => begun_s.push(now_s) }).start(),
  );
  runUntil(3_600);
  t.true(first_s.length >= 120);
  t.true(first_s.filter((at_s) => second_s.includes(at_s)).length < first_s.length / 2);
  for (const keeper of keepers) keeper.stop();
  runUntil(3_700);
  t.true(Math.max(...first_s, ...second_s) < 3_600);
});

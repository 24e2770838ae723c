// One test at a time: each depends on the collections of its process.
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { HeapKeeper, type HeapKeeperParts, KEPT_HEAP_BYTES_MAX } from '../../src/ts/store/heap_keeper.js';
import { collect } from '../support/collector.js';

/** The looks, of six, at which a collection was begun. Without `between` they share a turn, in which no WeakRef is cleared. */
async function begunAt(parts: Partial<HeapKeeperParts>, between?: () => void): Promise<number[]> {
  const begun: number[] = [];
  let look = 1;
  const busy = { work: () => look, heapBytes: () => KEPT_HEAP_BYTES_MAX };
  const keeper = new HeapKeeper({ beginCollection: () => begun.push(look), ...busy, ...parts });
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
  t.deepEqual(await begunAt({ heapBytes: () => KEPT_HEAP_BYTES_MAX + 1 }), []);
});

// The tests are serial, because each depends on the garbage collections of the process.
import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { GC_HEAP_BYTES_MAX, PeriodicGc, type PeriodicGcOptions } from '../../../src/ts/common/gc/periodic_gc.js';
import { collect } from '../../support/collector.js';

/**
 * Polls six times and returns the polls that started a collection. Without `between`, all polls run in one turn of the
 * event loop, during which no WeakRef is cleared.
 */
async function collectingPolls(options: Partial<PeriodicGcOptions>, between?: () => void): Promise<number[]> {
  const begun: number[] = [];
  let poll = 1;
  const busy = { work: () => poll, heapBytes: () => GC_HEAP_BYTES_MAX };
  const gc = new PeriodicGc({ beginCollection: () => begun.push(poll), ...busy, ...options });
  for (; poll <= 6; poll += 1) {
    gc.poll();
    if (between !== undefined) await nextTurn().then(between);
  }
  return begun;
}

test.serial('collects the heap of a busy store at every second poll', async (t) => {
  t.deepEqual(await collectingPolls({}), [2, 4, 6]);
});

test.serial('starts a full collection even if V8 has run minor ones', async (t) => {
  t.notDeepEqual(await collectingPolls({}, () => collect({ type: 'minor' })), []);
});

test.serial('starts no collection if V8 has run one by itself', async (t) => {
  t.deepEqual(await collectingPolls({}, () => collect()), []);
});

test.serial('does not collect for an idle store or a large heap', async (t) => {
  t.deepEqual(await collectingPolls({ work: () => 7 }), []);
  t.deepEqual(await collectingPolls({ heapBytes: () => GC_HEAP_BYTES_MAX + 1 }), []);
});

test.serial(
  'instances that start together collect at different times, at least twice a minute, until they stop',
  (t) => {
    mock.timers.enable({ apis: ['setTimeout'] });
    t.teardown(() => mock.timers.reset());
    let now_s = 0;
    const runUntil = (end_s: number): void => {
      for (; now_s < end_s; now_s += 1) mock.timers.tick(1_000);
    };
    const first_s: number[] = [];
    const second_s: number[] = [];
    const instances = [first_s, second_s].map((begun_s) =>
      new PeriodicGc({ work: () => now_s, heapBytes: () => 0, beginCollection: () => begun_s.push(now_s) }).start(),
    );
    runUntil(3_600);
    t.true(first_s.length >= 120);
    t.true(first_s.filter((at_s) => second_s.includes(at_s)).length < first_s.length / 2);
    for (const gc of instances) gc.stop();
    runUntil(3_700);
    t.true(Math.max(...first_s, ...second_s) < 3_600);
  },
);

test.serial('collects a heap of the size that 100,000 leases and their garbage take', async (t) => {
  t.notDeepEqual(await collectingPolls({ heapBytes: () => 90 * 2 ** 20 }), []);
});

// This test has its own file because it measures all ArrayBuffers of the process.
import test from 'ava';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import { buffersFallBelow, collect } from '../../../support/collector.js';

const ITEMS = 500_000;

test('an index frees its unused buffers without a major GC, both when growing and when trimmed', async (t) => {
  // Finish any major GC in progress, because buffers allocated during its marking phase count as live.
  collect();
  const before = process.memoryUsage().arrayBuffers;
  const index = new QueueIndex();
  for (let cursor = 1; cursor <= ITEMS; cursor += 1) {
    index.append(cursor, cursor, cursor, 100, cursor);
    if (cursor % 2_000 === 0) collect({ type: 'minor' });
  }
  const { memoryBytes: bytes } = index;
  t.true(await buffersFallBelow(before + 1.2 * bytes), 'as it grows');
  index.trim(ITEMS, 0);
  t.true(await buffersFallBelow(before + 0.2 * bytes), 'when it is trimmed');
});

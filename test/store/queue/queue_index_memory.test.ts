// In a file of its own: it weighs all buffers of its process.
import test from 'ava';
import { QueueIndex } from '../../../src/ts/store/queue/queue_index.js';
import { buffersFallBelow, collect } from '../../support/collector.js';

const ITEMS = 500_000;

test('an index leaves no memory to collections of the whole heap, neither as it grows nor when it is trimmed', async (t) => {
  // Ends any marking of the whole heap, during which new buffers count as alive.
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

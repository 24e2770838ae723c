/**
 * Checks that delayed items are delivered once, when due, despite failures, and that they do not block later items. The
 * tests use the SDK's producer and a real cluster in this process, read every item back, and run reconciliation.
 */

import test from 'ava';
import { NO_CURSOR } from '../../../requests.js';
import { assertClean, consume, item, setUp } from '../delivery_setup.js';

test.serial('delivers a delayed item when it is due, without blocking later items', async (t) => {
  const setup = await setUp(t);
  const { producer } = setup;
  // The items go out in three consecutive Adds. The delay is long enough for all three to finish on a busy machine.
  const due_ms = Date.now() + 4_000;
  const results = await producer.enqueueAll([
    item('at a time', { deliver_at: new Date(due_ms) }),
    item('at once'),
    item('later', { delay_ms: 4_300 }),
    item('soon', { delay_ms: 1 }),
    item('long ago', { deliver_at: new Date(1) }),
  ]);
  t.deepEqual(
    results.map(({ placement }) => placement?.cursor),
    [NO_CURSOR, 2n, NO_CURSOR, NO_CURSOR, NO_CURSOR],
  );
  const received_at_ms = new Map<string, number>();
  const texts = await consume(setup, 6, (text) => received_at_ms.set(text, Date.now()));
  t.deepEqual(texts.slice(0, 2), ['first', 'at once']);
  t.deepEqual(texts.slice(2, 4).sort(), ['long ago', 'soon']);
  t.deepEqual(texts.slice(4), ['at a time', 'later']);
  t.true((received_at_ms.get('at a time') ?? 0) >= due_ms);
  await assertClean(t, setup);
});

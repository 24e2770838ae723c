/**
 * A store remembers only a limited count of sequence numbers. While an item hangs, the producer therefore parks (holds
 * back) the items that are AHEAD_MAX or more numbers after it. The numbers before that form the sequence window.
 */

import test from 'ava';
import { enqueueHanging, enqueueNewer, MANY, startProducer } from '../sequences_setup.js';

test.serial('releases parked items when the hung call times out, and close waits for them', async (t) => {
  const { store, producer } = await startProducer(t);
  const { held } = await enqueueHanging(store, producer, { timeout_ms: 3_000 });
  const newer = await enqueueNewer(producer);
  const closed = producer.close();
  t.is(await held, 'RPC_TIMEOUT');
  await closed;
  t.is(producer.pending_items, 0);
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 1);
});

/**
 * A store remembers only a limited count of sequence numbers. While an item hangs, the producer therefore parks (holds
 * back) the items that are AHEAD_MAX or more numbers after it. The numbers before that form the sequence window.
 */
import test from 'ava';
import { GroupSequences } from '../../../src/ts/store/shared/producer_sequences.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import type { FakeStore } from '../../support/fake_store.js';
import { enqueueHanging, enqueueNewer, item, MANY, startProducer } from './sequences_setup.js';

/** Replays the Adds against the real deduplication state, and counts the items that it had forgotten. */
function countForgotten({ adds }: FakeStore, queue_id = 0): number {
  const sequences = new GroupSequences();
  let cursor = 0;
  return adds
    .filter(({ request }) => request.queue_id === queue_id)
    .flatMap(({ request }) => {
      const runs = request.sequence_runs.map(({ first, items }) => ({ first: Number(first), items }));
      return sequences.take(
        queue_id,
        // `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
        { producer: 'p', settled_below: Number(request.settled_below), runs },
        1,
        (_, items) => {
          cursor += items;
          return cursor + 1 - items;
        },
      );
    })
    .reduce((count, taken) => count + (taken.cursor === 0 ? taken.items : 0), 0);
}

test.serial('retries a hung item before the store forgets its sequence number', async (t) => {
  const { store, producer } = await startProducer(t, { socket_timeout_ms: 3_000 });
  const { held } = await enqueueHanging(store, producer, {}, 1);
  const newer = await enqueueNewer(producer);
  t.is(await held, 'enqueued');
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 2);
  t.is(countForgotten(store), 0);
});

test.serial('releases parked items when the hung call is aborted', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  t.true(store.texts(0).length < MANY);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 1);
});

test.serial('a parked item times out without being sent', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  const late = producer.enqueue(item('late'), { timeout_ms: 10 });
  const error = await t.throwsAsync(late, { instanceOf: EnqueueError, code: 'RPC_TIMEOUT' });
  t.false(error?.outcome_unknown);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
  t.false(store.texts(0).includes('late'));
});

test.serial('a hung item does not hold up other queues', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  await Promise.all(await enqueueNewer(producer, 2));
  t.is(store.texts(1).length, MANY + 1);
  t.true(store.texts(0).length < MANY);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
});

test.serial('a call larger than the sequence window does not block itself', async (t) => {
  const { store, producer } = await startProducer(t);
  const results = await producer.enqueueAll(Array.from({ length: MANY }, (_, n) => item(`${n}`)));
  t.true(results.every(({ placement }) => placement !== undefined));
  t.is(countForgotten(store), 0);
});

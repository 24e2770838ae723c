/** Tests a change of the master of a three-replica store, over raw HTTP. */
import test from 'ava';
import { decode } from '../../../../src/ts/protocol/messages.js';
import { until } from '../../../support/waiting.js';
import { callMaster, store } from '../master_setup.js';
import { acknowledging, texts } from '../store_under_test.js';

test.serial('a consumer group resumes after its acknowledged cursor when the master changes', async (t) => {
  const queue = store.freshQueue();
  await callMaster('Add', store.addBody(queue, ['a', 'b', 'c']));
  const { body, replica: master } = await callMaster('Get', store.getBody(queue, { limit: 1 }));
  const first = decode('GetResponse', body);
  const cursors = acknowledging(first);
  const second = decode('GetResponse', (await callMaster('Get', store.getBody(queue, { ...cursors, limit: 1 }))).body);
  t.deepEqual(texts(second), ['b']);
  await until(
    'the acknowledgement is replicated',
    async () => (await store.metric('phxqueue_store_cursors_waiting', master)) === 0,
  );
  await store.cluster.stores[master]?.kill();
  const resumed = await callMaster('Get', store.getBody(queue, { limit: 100 }));
  t.not(resumed.replica, master);
  const got = decode('GetResponse', resumed.body);
  t.deepEqual(texts(got), ['b', 'c'], 'the new master redelivers the unacknowledged item to a new consumer');
  t.is(got.prev_cursor_id, first.next_cursor_id);
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});

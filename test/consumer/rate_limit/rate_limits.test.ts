import test from 'ava';
import { createConsumer, gate } from '../../support/consumers.js';
import { fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { like } from '../../support/like.js';

const LIMITED = {
  queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '5-6')],
  pubs: [{ pub_id: 1, queue_info_ids: [1, 2], consumer_group_ids: [1] }],
  freq_infos: [{ pub_id: 1, consumer_group_id: 1, handle_id: 1, queue_info_id: 1, limit_per_min: 60_000 }],
};

test('takes one token per limited item from the master of the first queue, and none for other items', async (t) => {
  const { consumer, store } = await createConsumer(t, async () => 'OK', LIMITED, {
    handlers: { 1: async () => 'OK', 2: async () => 'OK' },
  });
  const other = queueItem('other');
  if (other.meta !== undefined) other.meta.handle_id = 2;
  store.tokens = (wanted) => Math.min(wanted, 2);
  store.put(0, [queueItem('a'), queueItem('b'), queueItem('c'), other]);
  store.put(5, [queueItem('d')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 4 && store.acknowledged(5) === 1, 'all are acknowledged');
  like(t, store.tokens_asked[0], { queue_id: 0, consumer_group_id: 1, pub_id: 1, queue_info_id: 1, handle_id: 1 });
  t.is(store.tokens_granted, 3);
});

test('runs no handler without a token, and stops without waiting for one', async (t) => {
  const asked = gate();
  let handled = 0;
  const { consumer, store } = await createConsumer(
    t,
    async () => {
      handled += 1;
      return 'OK';
    },
    LIMITED,
    { grace_ms: 60_000 },
  );
  store.tokens = () => {
    asked.open();
    return 0;
  };
  store.put(0, [queueItem('a')]);
  consumer.start();
  await asked.opened;
  await consumer.stop();
  t.is(handled, 0);
  t.is(store.acknowledged(0), 0);
});

test('warns once and uses its fixed share if the store does not support tokens', async (t) => {
  const { consumer, store, lines } = await createConsumer(t, async () => 'OK', LIMITED);
  store.put(0, [queueItem('a'), queueItem('b')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.is(lines.filter((line) => line.includes('does not support rate tokens')).length, 1);
});

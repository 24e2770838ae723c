/** The dead letters of the configured consumer groups, in the counts of their pubs. */
import test from 'ava';
import { Counts } from '../../../src/ts/gateway/cluster/counts.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { Caller } from '../caller.js';
import { startQueues } from '../named/fixture.js';
import { addBody, STORE_ID, TOPIC_ID, testItem } from '../requests.js';

/** Both pubs share their queues, and the retry queue is in the other Paxos group. */
const LAYOUT = {
  queue_infos: [
    { queue_info_id: 1, ranges: ['0', '2'], count: 1 },
    { queue_info_id: 2, ranges: ['1'], count: 1 },
  ],
  pubs: [1, 2].map((pub_id) => ({ pub_id, consumer_group_ids: [1, 2], queue_info_ids: [1, 2] })),
  consumer_groups: [{ consumer_group_id: 1 }, { consumer_group_id: 2 }],
};
const STORE = { topic_id: TOPIC_ID, store_id: STORE_ID };

test('each dead letter counts once, for its own pub and consumer group, until it is dropped', async (t) => {
  const { cluster, client } = await startQueues(t, { layout: LAYOUT });
  const caller = new Caller(t, cluster);
  const bury = (queue_id: number, pub_id: number, consumer_group_id: number) => {
    const letters = [{ queue_id, pub_id, consumer_group_id, cursor_id: 1n, item: encode('QItem', testItem('a')) }];
    return caller.call('Bury', encode('BuryRequest', { letters, ...STORE }));
  };
  const deadOf = async (queue: string) => (await client.admin.stats(queue)).groups.map(({ dead }) => dead);
  for (const queue_id of [0, 1]) await caller.addRepeatedly(addBody(queue_id, [testItem('a', { count: queue_id })]), 1);
  for (const queue_id of [0, 1, 1]) await bury(queue_id, 1, 1);
  await bury(1, 2, 2);
  t.deepEqual(await deadOf('pub-1'), [2, 0]);
  t.deepEqual(await deadOf('pub-2'), [0, 1]);

  const counts = new Counts();
  const reply = await caller.call('GetTotals', encode('TargetRequest', { target: STORE }));
  for (const { paxos_group, partitions } of decode('TotalsResponse', reply).led)
    await counts.update(STORE_ID, paxos_group, partitions);
  const { total, queues } = await counts.summarize(0);
  t.deepEqual([queues.get('pub-1')?.dead, queues.get('pub-2')?.dead, total.dead], [2, 1, 3]);

  await caller.call('DropDeadLetter', encode('DropDeadLetterRequest', { letter_id: 2n, ...STORE }));
  t.deepEqual(await deadOf('pub-1'), [1, 0]);
});

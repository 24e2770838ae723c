/** The counts that a replica reports for the partitions that it leads. */
import test from 'ava';
import type { ArgumentsOf } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { testItem } from '../../../requests.js';
import { message } from '../../fixture.js';
import { startMaster } from '../fixture.js';
import { addPub, type Master, startWithLimits } from './fixture.js';

async function totalsOf({ callCatalog }: Master, fields: ArgumentsOf<'GetTotals'> = {}) {
  const { led, last_queue_uid } = await callCatalog('GetTotals', fields);
  const partitions = led.flatMap((each) => each.partitions);
  return { led, partitions, names: partitions.map(({ queue }) => queue), last_queue_uid };
}

test('the totals have each Paxos group that the replica leads, with a queue that has just been created', async (t) => {
  const master = await startMaster(t);
  await master.run(master.client.catalog.createQueue('new'));
  const { led, names } = await totalsOf(master);
  t.deepEqual(
    led.map(({ paxos_group }) => paxos_group),
    [0],
  );
  t.deepEqual(names, ['jobs', 'new']);
});

test('a page of totals ends with the queue that fills it, and an older client gets all queues at once', async (t) => {
  // Each queue counts with its partition and its group.
  const master = await startWithLimits(t, { totals_per_page_max: 4 });
  for (const name of ['second', 'third']) await master.run(master.client.catalog.createQueue(name));
  const first = await totalsOf(master, { is_paged: true });
  t.deepEqual(first.names, ['jobs', 'second']);
  const last = await totalsOf(master, { is_paged: true, after_queue_uid: first.last_queue_uid });
  t.deepEqual([last.names, last.last_queue_uid], [['third'], 0]);
  t.deepEqual((await totalsOf(master)).names, ['jobs', 'second', 'third']);
});

test('a group is deliverable only if a worker could get one of its ready messages', async (t) => {
  const master = await startMaster(t);
  const groupOf = async () => (await totalsOf(master)).partitions[0]?.groups[0];
  like(t, await groupOf(), { deliverable: false });
  await master.send(message('first', { key: 'k' }), message('second', { key: 'k' }));
  like(t, await groupOf(), { deliverable: true });
  await master.receive();
  like(t, await groupOf(), { deliverable: false, stats: { ready: 1 } });
});

test('a cursor group of a pub is deliverable once it has an item', async (t) => {
  const master = await startMaster(t);
  addPub(master, 'events');
  const pubOf = async () => (await totalsOf(master)).partitions.find(({ pub_id }) => pub_id === 1);
  like(t, await pubOf(), { sent: 0, groups: [{ name: 'group-1', deliverable: false }] });
  await master.store.add(0, testItem('a'));
  like(t, await pubOf(), { sent: 1, groups: [{ deliverable: true, stats: { ready: 1 } }] });
});

test('a pub goes by its id if it has no name, or if a named queue has that name', async (t) => {
  const master = await startMaster(t);
  for (const [queue_id, name] of ['', 'jobs', 'events'].entries()) addPub(master, name, [queue_id]);
  t.deepEqual((await totalsOf(master)).names, ['jobs', 'pub-1', 'pub-2', 'events']);
});

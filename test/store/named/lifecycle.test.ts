import test from 'ava';
import { like } from '../../support/like.js';
import { bodiesOf, message, receiptsOf, receiveAll, sendAll, startQueues } from './fixture.js';

test('a message is sent, retried, dead-lettered, redriven and acknowledged under one id', async (t) => {
  const { client } = await startQueues(t, { replicas: 3 });
  await client.catalog.createQueue('orders', { partitions: 3, max_attempts: 2, backoff_min_ms: 10 });
  const [id] = await sendAll(client, 'orders', message('a', { key: 'k', delay_ms: 20 }));
  for (const attempt of [1, 2]) {
    const received = await receiveAll(client, 'orders', 1);
    like(t, received[0], { id, attempt, key: 'k' });
    t.deepEqual(await client.leases.nack('orders', receiptsOf(received), { reason: `error ${attempt}` }), [null]);
  }
  like(t, (await client.admin.listMessages('orders', { state: 'dead' })).messages, [{ id, reason: 'error 2' }]);
  t.is(await client.admin.redrive('orders', 'default', { all: true }), 1);
  const received = await receiveAll(client, 'orders', 1);
  like(t, received[0], { id, attempt: 1 });
  t.deepEqual(await client.leases.ack('orders', receiptsOf(received)), [null]);
  like(t, await client.admin.stats('orders'), {
    sent: 1,
    groups: [{ ready: 0, dead: 0, received: 3, acknowledged: 1 }],
  });
});

test('leases, attempts and dedup ids survive a crash of all replicas', async (t) => {
  const { cluster, client } = await startQueues(t, { replicas: 3 });
  await client.catalog.createQueue('jobs', { lease_ms: 3_600_000 });
  const [id] = await sendAll(client, 'jobs', message('a', { key: 'k', dedup_id: 'x' }), message('b', { key: 'k' }));
  const held = await receiveAll(client, 'jobs', 1);
  await cluster.haltAll();
  await cluster.startAll();
  t.deepEqual(await client.receive('jobs'), []);
  t.deepEqual(await client.send('jobs', [message('a', { dedup_id: 'x' })]), [{ id, duplicate: true }]);
  t.deepEqual(await client.leases.ack('jobs', receiptsOf(held)), [null]);
  t.deepEqual(bodiesOf(await client.receive('jobs', { max: 10 })), ['b']);
});

test('a message whose leases expire moves to the dead_letter_queue', async (t) => {
  const { client } = await startQueues(t);
  await client.catalog.createQueue('failed');
  await client.catalog.createQueue('jobs', { lease_ms: 20, max_attempts: 1, dead_letter_queue: 'failed' });
  const [id] = await sendAll(client, 'jobs', message('a'));
  await receiveAll(client, 'jobs', 1);
  like(t, await receiveAll(client, 'failed', 1), [{ origin: { queue: 'jobs', id, reason: 'the lease expired' } }]);
  await t.throwsAsync(client.catalog.deleteQueue('failed'), { message: /dead_letter_queue of "jobs"/ });
  await client.catalog.deleteQueue('jobs');
  like(t, (await client.catalog.listQueues()).queues, [{ name: 'failed' }, { name: 'pub-1' }]);
});

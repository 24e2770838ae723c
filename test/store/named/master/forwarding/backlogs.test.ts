/** What the batches of dead letters and of notices contain, and where they go. */
import test, { type ExecutionContext } from 'ava';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { Absence, firstRefs } from '../../../../../src/ts/store/delivery/forwarding/backlog.js';
import type { MessageRef } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { message, receiptsOf } from '../../fixture.js';
import { keyOfPartition } from '../../shared_store.js';
import { startWorkflows } from '../../workflows/fixture.js';
import { recordCalls, restartWith } from '../background/fixture.js';
import { startMaster } from '../fixture.js';

const ABSENCE_MS = 10_000;

/** The sizes of the waiting messages, and how many of them a batch of 3 messages and 100 bytes takes. */
const BATCHES: Record<string, [sizes: number[], taken: number]> = {
  'ends at its number of messages': [[1, 1, 1, 1], 3],
  'ends with the message that fills it': [[60, 40, 1], 2],
  'has room for one message of any size': [[101, 1], 1],
};

for (const [rule, [sizes, taken]] of Object.entries(BATCHES)) {
  test(`a batch ${rule}`, (t) => {
    const refs = sizes.map((length) => ({ length }) as MessageRef);
    t.is(firstRefs(refs, 3, 100).length, taken);
  });
}

test('a queue counts as deleted once the catalog has lacked it for ten seconds', (t) => {
  const absence = new Absence();
  t.deepEqual(
    [0, ABSENCE_MS - 1, ABSENCE_MS].map((now_ms) => absence.isCertain(undefined, now_ms)),
    [false, false, true],
  );
});

for (const field of ['key', 'tenant']) {
  test(`a dead letter with a ${field} goes to the partition of that ${field}`, async (t) => {
    const { clock, store, client, run, send, receive } = await startMaster(t);
    const { queue } = await run(client.catalog.createQueue('failed', { partitions: 3 }));
    await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
    for (const index of [0, 1, 2]) {
      await send(message('job', { [field]: keyOfPartition(queue, index) }));
      await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true }));
      await clock.advance(50);
      t.is(store.state.find(queue.queue_uid, queue.partitions[index]?.queue_id ?? 0)?.messages.count, 1);
    }
  });
}

test('each dead letter of a batch names its own failed step', async (t) => {
  const { cluster, clock, client, run, begin } = await startWorkflows(t);
  const steps = ['', '', 'charge'];
  for (const step of steps) {
    const order = await begin();
    if (step !== '') await order.fail(step, { after: 'end' });
    await order.nack({ dead: true });
  }
  const calls = recordCalls(cluster);
  await run(client.catalog.updateQueue('orders', { dead_letter_queue: 'parts' }));
  await clock.advance(50);
  const messages = calls('Send').flatMap(({ body }) => decode('SendRequest', body).messages);
  t.deepEqual(
    messages.map(({ origin }) => origin?.failed_step),
    steps,
  );
});

/** A workflow has spawned three children, which a worker holds. */
async function withChildren(t: ExecutionContext, forwarded_messages_max = 1_000) {
  const world = await startWorkflows(t);
  const { cluster, clock, child_store, client, run, begin, poll } = world;
  restartWith(cluster, child_store, { forwarded_messages_max });
  const order = await begin();
  await order.spawn('parts', 3);
  await clock.advance(50);
  const receipts = receiptsOf(await poll('parts'));
  /** Acknowledges the next children in one request, and lets their notices leave. */
  const finish = async (...results: (string | undefined)[]) => {
    const buffers = results.map((result) => (result === undefined ? undefined : Buffer.from(result)));
    await run(client.leases.ack('parts', receipts.splice(0, results.length), { results: buffers }));
    await clock.advance(50);
  };
  return { ...world, order, finish, calls: recordCalls(cluster) };
}

test('each notice of a batch has the result of its own child, also after a child without one', async (t) => {
  const { order, finish, children } = await withChildren(t);
  await finish(undefined, '11', '12');
  t.deepEqual(await children(order.id), ['1 acknowledged 11', '2 acknowledged 12']);
});

test('notices do not look up their queue again while they reach it', async (t) => {
  const { finish, calls } = await withChildren(t, 1);
  await finish('10');
  const before = calls('GetQueue').length;
  await finish('11', '12');
  t.is(calls('ReportChildren').length, 3);
  t.is(calls('GetQueue').length, before);
});

test('the notices for a known queue are given up after it has been deleted', async (t) => {
  const { clock, client, run, finish, calls } = await withChildren(t);
  await finish('10');
  await run(client.catalog.deleteQueue('orders'));
  await finish('11');
  const before = calls('ReportChildren').length;
  await clock.advance(2_000);
  t.is(calls('ReportChildren').length, before);
});

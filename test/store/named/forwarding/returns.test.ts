/** Sends messages through chains of dead-letter queues without a history, and back. Time is virtual. */
import test, { type ExecutionContext } from 'ava';
import { decode, encode, type MessageOrigin } from '../../../../src/ts/protocol/messages.js';
import {
  EARLIER_ORIGINS_BYTES_MAX,
  earlierOrigins,
  previousOrigin,
} from '../../../../src/ts/protocol/queues/origins.js';
import { returningOf } from '../../../../src/ts/store/features/returns/state/returning.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { message, receiveAll, sendAll } from '../fixture.js';
import { callService } from '../master/fixture.js';
import { definitionOf } from '../schedules/fixture.js';

const HOUR_MS = 3_600_000;
const CHAIN = ['orders', 'review', 'parked', 'archive'];

/** Each queue of `CHAIN` is the dead-letter queue of the one before it. */
async function start(t: ExecutionContext) {
  const virtual = startVirtual(t);
  const { client, clock, run, store } = virtual;
  for (const [at, name] of [...CHAIN.entries()].reverse())
    await run(client.catalog.createQueue(name, { history_ms: 0, dead_letter_queue: CHAIN[at + 1] ?? '' }));
  const next = async (queue: string) => (await run(receiveAll(client, queue, 1)))[0] as ReceivedMessage;
  /** Makes a message a dead letter, and waits until its queue has forgotten it. */
  const reject = async (queue: string, { receipt }: ReceivedMessage) => {
    await run(client.leases.nack(queue, [receipt], { dead: true, reason: `failed in ${queue}` }));
    await clock.until('the history has ended', () => store.partition(queue).messages.count === 0);
  };
  const redrive = async (queue: string) =>
    run(client.status.returnDeadLetters(await run(client.catalog.getQueue(queue)), ['default'], {}));
  return { ...virtual, next, reject, redrive };
}

const contentOf = ({ receipt: _, first_received_at_ms: __, ...content }: ReceivedMessage) => content;

test('a message is the same in each queue while it returns through three dead-letter queues', async (t) => {
  const { client, run, next, reject, redrive } = await start(t);
  const headers = [{ name: 'trace', type: 'Number', value: Buffer.from('7') }];
  const fields = { key: 'k', tenant: 'acme', priority: 8, dedup_id: 'd', retry: { max_attempts: 1 }, headers };
  await run(sendAll(client, 'orders', message('order', fields)));
  const seen: [string, ReceivedMessage][] = [];
  for (const queue of CHAIN.slice(0, -1)) {
    const received = await next(queue);
    seen.unshift([queue, received]);
    await reject(queue, received);
  }
  for (const [queue, before] of seen) {
    await redrive(queue);
    const after = await next(queue);
    t.deepEqual(contentOf(after), contentOf(before), queue);
    await run(client.leases.release(queue, [after.receipt]));
  }
});

test('a child that returns has its parent', async (t) => {
  const { client, run, next, reject, redrive } = await start(t);
  await run(client.catalog.createQueue('batches', { lease_ms: HOUR_MS }));
  const [id] = await run(sendAll(client, 'batches', message('batch')));
  const { receipt } = await next('batches');
  await run(
    client.workflows.spawn('batches', {
      receipt,
      name: 'parts',
      queue: 'orders',
      shares_details: false,
      messages: [message('a')],
    }),
  );
  await reject('orders', await next('orders'));
  await redrive('orders');
  like(t, await next('orders'), { parent: { queue: 'batches', id } });
});

test('a journal stays while its message is in a later dead-letter queue', async (t) => {
  const { client, clock, run, store, next, reject, redrive } = await start(t);
  await run(sendAll(client, 'orders', message('order')));
  const order = await next('orders');
  await run(client.workflows.record('orders', { receipt: order.receipt, name: 'charge', value: '1' }));
  await reject('orders', order);
  clock.wall_offset_ms += 2 * HOUR_MS;
  await reject('review', await next('review'));
  // A new master checks its journals at once.
  store.restart();
  await clock.advance(5_000);
  await redrive('review');
  await redrive('orders');
  like(t, (await next('orders')).steps.slice(1), [{ name: 'charge' }]);
});

test("a schedule shows the outcome of its last message after that message's return", async (t) => {
  const { client, run, next, reject, redrive } = await start(t);
  for (const name of ['a', 'b'])
    await run(client.schedules.put('orders', name, definitionOf(name, { every_ms: HOUR_MS })));
  await run(client.schedules.run('orders', 'a'));
  await reject('orders', await next('orders'));
  await run(client.schedules.run('orders', 'b'));
  await run(client.admin.purge('orders', 'default'));
  await redrive('orders');
  await run(client.leases.ack('orders', [(await next('orders')).receipt]));
  like(t, await run(client.schedules.get('orders', 'a')), { last_outcome: 'acknowledged' });
});

test('a sender cannot give a message an origin', async (t) => {
  const { client, run, store, next } = await start(t);
  const queue = await run(client.catalog.getQueue('review'));
  const origin = { queue: 'orders', group: 'default', id: 'x', parent: { queue: 'batches' } };
  await run(store.queues.connection.callPartition('Send', { queue, index: 0 }, { messages: [{ origin }] }));
  t.is((await next('review')).origin, undefined);
});

/** The origin of a message that has failed in the queues "0" to "depth - 1". */
function originAfter(depth: number, reason: string): MessageOrigin {
  let origin: MessageOrigin | undefined;
  for (let at = 0; at < depth; at += 1) {
    const fields = { queue: String(at), group: 'g'.repeat(200), reason, earlier: earlierOrigins(origin) };
    origin = decode('MessageOrigin', encode('MessageOrigin', fields));
  }
  return origin as MessageOrigin;
}

test('a long chain of origins loses its oldest reasons, and keeps its queues', (t) => {
  const origin = originAfter(40, 'r'.repeat(1_024));
  like(t, previousOrigin(origin), { queue: '38', reason: 'r'.repeat(1_024) });
  like(t, decode('MessageOrigin', origin.earlier.at(-1) as Uint8Array), { queue: '0', reason: '' });
});

test('the earlier origins stay within their limit at any depth', (t) => {
  const origin = originAfter(170, '');
  t.true(Buffer.concat(origin.earlier).length <= EARLIER_ORIGINS_BYTES_MAX);
  like(t, previousOrigin(origin), { queue: '168' });
});

type Catalog = Awaited<ReturnType<typeof start>>['client']['catalog'];

const DELETIONS: Record<string, (catalog: Catalog) => Promise<unknown>> = {
  'its queue is deleted': (catalog) => catalog.deleteQueue('orders'),
  'its group is deleted': (catalog) => catalog.deleteGroup('orders', 'default'),
  'its queue is created again': (catalog) => catalog.deleteQueue('orders').then(() => catalog.createQueue('orders')),
};

for (const [name, remove] of Object.entries(DELETIONS)) {
  test(`a message stays in the dead-letter queue if ${name} during its return`, async (t) => {
    const { client, clock, run, store, next, reject } = await start(t);
    await run(sendAll(client, 'orders', message('order')));
    await reject('orders', await next('orders'));
    const origin = await run(client.catalog.getQueue('orders'));
    store.log.refuse('send');
    const request = { origin, groups: ['default'], progress: { from: 1, before: 2, step: 1 } };
    const target = store.queues.connection.targetOf({
      queue: await run(client.catalog.getQueue('review')),
      index: 0,
      group_id: 1,
    });
    void callService(store, 'ReturnMessages', target, request).catch(() => undefined);
    await clock.until('the return has begun', () => returningOf(store.partition('review')).refs.count === 1);
    await run(remove(client.catalog));
    store.restart();
    store.log.refuse(null);
    await clock.until('the return has ended', () => returningOf(store.partition('review')).refs.count === 0);
    like(t, await next('review'), { origin: { queue: 'orders' } });
  });
}

/** Dead letters and waiting sends that are being forwarded to another queue. */
import test, { type ExecutionContext } from 'ava';
import { like } from '../../../support/like.js';
import { bodiesOf, message, receiptsOf, receiveAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { startMaster } from './fixture.js';

/** A dead letter of "jobs" that cannot move to "failed". */
async function withStuckLetter(t: ExecutionContext) {
  const master = await startMaster(t, { dead_letter_queue: 'failed' });
  const { store, client, run, send, receive } = master;
  await send('a');
  store.log.refuse('send');
  await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true, reason: 'declined' }));
  return master;
}

for (const [method, fields] of [
  ['RedriveMessages', { all: true }],
  ['RemoveMatchingDead', { redrive: true, reason: 'declined' }],
] as const) {
  test(`${method} does not redrive a dead letter that is moving to its dead-letter queue`, async (t) => {
    const { store, call } = await withStuckLetter(t);
    await assertRefused(t, call(method, fields as object), 'queue_in_use', /moving to queue "failed"/);
    t.is(store.log.count('dead_letters'), 0);
  });
}

test('a dead letter waits while the catalog lacks its dead-letter queue', async (t) => {
  const { store, client, clock, run, send, receive } = await startMaster(t, { dead_letter_queue: 'failed' });
  await send('a');
  const receipts = receiptsOf(await receive());
  const { handlers } = store.queues;
  const { GetQueue } = handlers;
  Object.assign(handlers, { GetQueue: () => ({}) });
  await run(client.leases.nack('jobs', receipts, { dead: true }));
  await clock.advance(3_000);
  Object.assign(handlers, { GetQueue });
  t.deepEqual(bodiesOf(await run(receiveAll(client, 'failed', 1))), ['a']);
});

test('a search of dead letters spares those that died after its first step', async (t) => {
  const { store, client, run, send, receive, call } = await startMaster(t);
  const reject = async (body: string) => {
    await send(body);
    await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true, reason: 'declined' }));
  };
  await reject('early');
  const progress = { before: store.partition('jobs').end_position, step: 1 };
  await reject('late');
  t.is((await call('RemoveMatchingDead', { reason: 'declined', progress })).count, 1);
});

test('a message stays in its dead-letter queue if the group that it came from has been deleted', async (t) => {
  const { store, queue, client, run, clock } = await withStuckLetter(t);
  store.log.refuse(null);
  await clock.until('the letter has moved', () => store.partition('failed').messages.count === 1);
  await run(client.catalog.putGroup('jobs', 'other'));
  await run(client.catalog.deleteGroup('jobs', 'default'));
  const failed = { queue: await run(client.catalog.getQueue('failed')), index: 0 };
  await run(store.queues.connection.callPartition('ReturnMessages', failed, { origin: queue, groups: ['default'] }));
  t.deepEqual(bodiesOf(await run(client.receive('failed'))), ['a']);
});

test('a partition refuses a returning message for a group that it does not have', async (t) => {
  const { send, call } = await startMaster(t);
  const [id] = await send('a');
  const messages = [{ body: Buffer.from('a'), origin: { queue: 'jobs', group: 'gone', id } }];
  const returning = call('Send', { is_return: true, source: 'return/9/0', sequences: [1], messages });
  await assertRefused(t, returning, 'unavailable', /no group "gone"/);
});

/** One send for "emails" and one for "texts" wait in "jobs". */
async function withWaitingSends(t: ExecutionContext) {
  const master = await startMaster(t);
  const { store, client, run, send, receive } = master;
  const sends = ['emails', 'texts'].map((queue) => ({ queue, message: message(queue) }));
  for (const { queue } of sends) await run(client.catalog.createQueue(queue));
  await send('a');
  store.log.refuse('send');
  await run(client.leases.ack('jobs', receiptsOf(await receive()), { sends: [sends] }));
  return master;
}

test('a listing of waiting sends can select their target', async (t) => {
  const { call } = await withWaitingSends(t);
  like(t, (await call('ListWaitingSends', { queue: 'texts', limit: 9 })).sends, { length: 1, 0: { queue: 'texts' } });
});

test('a repeated drop of waiting sends gets the first count without a command', async (t) => {
  const { store, call, stamp } = await withWaitingSends(t);
  const drop = { all: true, change: stamp() };
  await call('DropWaitingSends', drop);
  const before = store.log.count('other');
  t.is((await call('DropWaitingSends', drop)).count, 2);
  t.is(store.log.count('other'), before);
});

test('a redrive whose search matches nothing succeeds while other dead letters are moving', async (t) => {
  const { call } = await withStuckLetter(t);
  t.is((await call('RemoveMatchingDead', { redrive: true, reason: 'other' })).count, 0);
});

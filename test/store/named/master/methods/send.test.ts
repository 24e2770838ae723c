/** What the master checks and prepares for a Send request, whatever its client has checked. */
import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { BATCH_MESSAGES_MAX, DELAY_MS_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { AT_ONCE_HEADERS_MAX } from '../../../../../src/ts/protocol/queues/many_headers.js';
import type { ArgumentsOf } from '../../../../../src/ts/protocol/queues/methods.js';
import { SingleCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import { SEND_WORK_MAX } from '../../../../../src/ts/store/delivery/send_throttle.js';
import { like } from '../../../../support/like.js';
import { KIB } from '../../../../support/virtual_store.js';
import { message } from '../../fixture.js';
import { assertRefused, HOUR_MS } from '../../shared_store.js';
import { startMaster } from '../fixture.js';
import { BUSY_LOG, type Master, recordCommands } from './fixture.js';

type Request = ArgumentsOf<'Send'>;

const ONE = { messages: [message('a')], sequences: [1] };
const TWO = { messages: [message('a'), message('b')], producer_id: 1n };
const LARGE = { messages: [message('x'.repeat(200))], sequences: [1] };
const SOURCE = { id: 's', last_sequence: 1 };
const batchOf = (count: number) => ({ messages: Array(count).fill({}) });

/** A send by which a workflow in queue 9 spawns a child. */
function childFor(child_group_id: number): Request {
  const parent = { queue: 'parents', queue_uid: 9, child_group_id };
  return { messages: [{ parent }], sequences: [1], waiting_source: '9/0/0' };
}

async function dueMsOf({ call }: Master, id: number) {
  return (await call('FindMessage', { id })).messages[0]?.details?.due_ms;
}

test('a send with invalid senders or sequence numbers is refused', async (t) => {
  const { call } = await startMaster(t);
  const cases: [Request, RegExp][] = [
    [{ ...ONE, source: 'x'.repeat(300) }, /^source/],
    [{ ...ONE, waiting_source: 'x'.repeat(300) }, /^source/],
    [{ ...ONE, source: 's', producer_id: 1n }, /not both/],
    [{ ...TWO, sequences: [2, 2] }, /^each sequence number/],
    [{ ...ONE, durable_source: { ...SOURCE, id: '' } }, /needs an id/],
    [{ ...ONE, durable_source: { ...SOURCE, id: 'x'.repeat(300) } }, /^source\.id/],
    [{ ...ONE, sequences: [2], durable_source: SOURCE }, /^source\.last_sequence/],
    [{ ...ONE, durable_source: { ...SOURCE, previous_sequence: 1 } }, /^source\.previous_sequence/],
    [{ messages: [{ origin: { schedule: 'x'.repeat(300) } }] }, /^schedule/],
  ];
  for (const [request, detail] of cases) await assertRefused(t, call('Send', request), 'invalid_argument', detail);
});

test('a send with too many messages is refused, however small they are', async (t) => {
  const { call } = await startMaster(t);
  await assertRefused(t, call('Send', batchOf(BATCH_MESSAGES_MAX + 1)), 'request_too_large');
});

test('only the send of a producer stores the age of its attempt', async (t) => {
  const { store, call } = await startMaster(t);
  const commands = recordCommands(store);
  await call('Send', { ...ONE, producer_id: 1n, age_ms: 5 });
  await call('Send', { messages: [message('b')], age_ms: 5 });
  like(t, commands, [{ send: { attempt: { age_ms: 5 } } }, { send: { attempt: undefined } }]);
});

test('a child waits for a group that is still being created, but not for one that was deleted', async (t) => {
  const { client, run, call } = await startMaster(t);
  await run(client.catalog.deleteGroup('jobs', 'default'));
  await assertRefused(t, call('Send', childFor(2)), 'unavailable', /being created/);
  t.deepEqual((await call('Send', childFor(1))).ids, [1]);
});

test("a delay of 0 overrides the queue's default delay", async (t) => {
  const { call, receive } = await startMaster(t, { delay_ms: HOUR_MS });
  await call('Send', { messages: [message('default'), message('at once', { delay_ms: 0 })] });
  like(t, await receive(), [{ sequence_number: 2 }]);
});

test('a message is due at its deliver_at_ms, which may be as far ahead as the longest delay', async (t) => {
  const master = await startMaster(t);
  const sendFor = (deliver_at_ms: number) => master.call('Send', { messages: [{ deliver_at_ms }] });
  const latest_ms = master.clock.wall_ms() + DELAY_MS_MAX;
  await assertRefused(t, sendFor(latest_ms + 1), 'invalid_argument', /^deliver_at_ms/);
  await sendFor(latest_ms);
  t.is(await dueMsOf(master, 1), latest_ms);
});

test('max_delay_ms limits how far a replacement postpones a message', async (t) => {
  const master = await startMaster(t);
  const fields = { dedup_id: 'd', dedup_mode: 'replace', delay_ms: 1_000, max_delay_ms: 1_200 };
  const began_ms = master.clock.wall_ms();
  await master.call('Send', { messages: [fields] });
  await master.clock.advance(500);
  const { ids } = await master.call('Send', { messages: [fields] });
  t.is(await dueMsOf(master, ids[0] ?? 0), began_ms + 1_200);
});

test("a message's own max_attempts overrides that of its queue", async (t) => {
  const { call, receive } = await startMaster(t, { max_attempts: 5 });
  await call('Send', { messages: [{ retry: { max_attempts: 1 } }] });
  like(t, await receive(), [{ last_attempt: true }]);
});

test('a dedup_id holds only within its tenant', async (t) => {
  const { call } = await startMaster(t);
  const messages = ['acme', 'other', '', 'acme'].map((tenant) => ({ tenant, dedup_id: 'd' }));
  t.deepEqual((await call('Send', { messages })).duplicates, [false, false, false, true]);
});

test('max_bytes yields to a waiting send that a workflow awaits, but to no client that claims so', async (t) => {
  const { call } = await startMaster(t, { max_bytes: 100 });
  await assertRefused(t, call('Send', { ...LARGE, producer_id: 1n, is_awaited: true }), 'message_too_large');
  t.deepEqual((await call('Send', { ...LARGE, waiting_source: '9/0/0', is_awaited: true })).ids, [1]);
});

test('a forwarded message that exceeds max_bytes only has to wait while the queue is full', async (t) => {
  const { call } = await startMaster(t, { max_bytes: 100 });
  await call('Send', { ...LARGE, source: '9/0/1' });
  await assertRefused(t, call('Send', { ...LARGE, sequences: [2], source: '9/0/1' }), 'queue_full');
});

/** The queue holds the message of a request, and its `max_bytes` is that message's size plus `extra_bytes`. */
async function startFilledBy(t: ExecutionContext, request: Request, extra_bytes: number) {
  const master = await startMaster(t);
  await master.call('Send', request);
  const { bytes } = await master.call('GetStats', {});
  await master.run(master.client.catalog.updateQueue('jobs', { max_bytes: bytes + extra_bytes }));
  return master;
}

test('a message of exactly max_bytes may be sent again once the queue is empty', async (t) => {
  const request = { messages: LARGE.messages };
  const { call } = await startFilledBy(t, request, 0);
  await assertRefused(t, call('Send', request), 'queue_full');
  await call('PurgeGroup', {});
  await t.notThrowsAsync(call('Send', request));
});

test('the repetition of a stored send is not refused for good because max_bytes has fallen since', async (t) => {
  const request = { ...LARGE, producer_id: 1n };
  const { store, call } = await startFilledBy(t, request, -1);
  store.log.refuse('send');
  await t.throwsAsync(call('Send', request), BUSY_LOG);
});

test('a queue without memory takes repetitions and replacements, but no new message', async (t) => {
  const { store, call } = await startMaster(t);
  const replacing = { messages: [{ dedup_id: 'd', dedup_mode: 'replace' }] };
  const repeated = { ...ONE, producer_id: 1n };
  await call('Send', replacing);
  await call('Send', repeated);
  store.memory_limits.state_bytes_max = 1;
  t.deepEqual((await call('Send', repeated)).duplicates, [true]);
  t.deepEqual((await call('Send', replacing)).duplicates, [false]);
  await assertRefused(t, call('Send', { messages: [message('new')] }), 'queue_full');
});

test('failed sends give back the memory that they have reserved', async (t) => {
  const { store, call } = await startMaster(t);
  store.memory_limits.state_bytes_max = 100 * KIB;
  store.log.refuse('send');
  for (let round = 0; round < 10; round += 1) await t.throwsAsync(call('Send', batchOf(100)), BUSY_LOG);
});

test("a send within its queue's guaranteed work does not wait for a busy queue", async (t) => {
  const { store, call } = await startMaster(t);
  void store.queues.context.throttle.begin(9, SEND_WORK_MAX);
  t.is((await call('Send', batchOf(300))).ids.length, 300);
});

test('a send with very many headers does not hold up the next send while it is checked', async (t) => {
  const { store, target, run } = await startMaster(t);
  const commands = recordCommands(store);
  const send = (request: Request) =>
    store.queues.handlers.Send(complete('QueueTarget', target), complete('SendRequest', request), new SingleCaller());
  const headers = Array.from({ length: AT_ONCE_HEADERS_MAX / 10 }, (_, at) => ({ name: `h${at}` }));
  const sends = [send({ messages: Array(11).fill({ headers }) }), send({ messages: [message('small')] })];
  await run(Promise.all(sends));
  t.deepEqual(
    commands.map((command) => command.send?.messages.length),
    [1, 11],
  );
});

test('a replacement without a key is stored with its dedup_id as the key, and no other message is', async (t) => {
  const { call } = await startMaster(t);
  const sent = [{ dedup_mode: 'replace' }, { dedup_mode: 'replace', key: 'own' }, { dedup_mode: 'pending' }];
  const messages = sent.map((fields, at) => ({ ...message('a'), dedup_id: `doc-${at}`, ...fields }));
  const keys: string[] = [];
  for (const id of (await call('Send', { messages })).ids) {
    const [found] = (await call('FindMessage', { id })).messages;
    keys.push(decode('QueueMessage', found?.message ?? new Uint8Array(0)).key);
  }
  t.deepEqual(keys, ['doc-0', 'own', '']);
});

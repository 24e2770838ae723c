/** Where the pages of one partition's listing end. ../../listings.test.ts checks what all pages contain together. */
import test from 'ava';
import type { ArgumentsOf } from '../../../../../src/ts/protocol/queues/methods.js';
import { StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import { like } from '../../../../support/like.js';
import { message } from '../../fixture.js';
import { assertRefused, HOUR_MS } from '../../shared_store.js';
import { callService, startMaster } from '../fixture.js';
import { type Master, settle, startWithLimits } from './fixture.js';

async function page({ call }: Master, fields: ArgumentsOf<'ListMessages'>) {
  const { messages, next } = await call('ListMessages', { state: 'ready', limit: 10, ...fields });
  return { ids: messages.map(({ id }) => id), next };
}

const keyed = (...keys: string[]) => keys.map((key) => message('', { key }));
const later = () => message('later', { delay_ms: HOUR_MS });

test('each state lists only its own messages', async (t) => {
  const master = await startMaster(t);
  await master.send('in flight', 'retried', 'ready', later());
  await master.receive({ max: 2 });
  await settle(master, 'NACK', [2, 2], { duration_ms: HOUR_MS });
  t.deepEqual((await page(master, { state: 'in_flight' })).ids, [1]);
  t.deepEqual((await page(master, { state: 'ready' })).ids, [3]);
  like(t, (await master.call('ListMessages', { state: 'delayed', limit: 10 })).messages, [
    { id: 2, details: { waiting_for: 'retry' } },
    { id: 4, details: { waiting_for: 'delay' } },
  ]);
});

test('a page keeps its limit although its messages come from several lists', async (t) => {
  const master = await startMaster(t);
  await master.send('retried', later());
  await master.receive();
  await settle(master, 'NACK', [1, 1], { duration_ms: HOUR_MS });
  t.deepEqual(await page(master, { state: 'delayed', limit: 1 }), { ids: [1], next: 1 });
  t.deepEqual(await page(master, { state: 'delayed', limit: 1, after: 1 }), { ids: [2], next: 0 });
});

test('a page ends at its size, but always has one message', async (t) => {
  const bodies = ['a', 'b', 'c', 'd'.repeat(500)];
  const sample = await startMaster(t);
  await sample.send('a');
  const { messages } = await sample.call('ListMessages', { state: 'ready', limit: 1 });
  const master = await startWithLimits(t, { page_bytes_max: 2 * (messages[0]?.message.length ?? 0) });
  await master.send(...bodies);
  t.deepEqual(await page(master, {}), { ids: [1, 2], next: 2 });
  t.deepEqual(await page(master, { after: 3 }), { ids: [4], next: 0 });
});

test('a search by key skips other keys, and stops once its page is full', async (t) => {
  const master = await startMaster(t);
  await master.send(...keyed('other', 'wanted', 'other', 'other'));
  t.deepEqual(await page(master, { key: 'wanted', limit: 1 }), { ids: [2], next: 2 });
});

test('a search examines a limited number of messages, and the next page continues it', async (t) => {
  const master = await startWithLimits(t, { scanned_messages_max: 2 });
  await master.send(...keyed('other', 'other', 'wanted'));
  t.deepEqual(await page(master, { key: 'wanted' }), { ids: [], next: 2 });
  t.deepEqual(await page(master, { key: 'wanted', after: 2 }), { ids: [3], next: 0 });
});

test('a listing by tenant leaves out other tenants, and the messages without one', async (t) => {
  const master = await startMaster(t);
  await master.send(message('', { tenant: 'acme' }), message('', { tenant: 'other' }), '');
  t.deepEqual((await page(master, { tenant: 'acme' })).ids, [1]);
});

test('a delayed message that one group has aborted is listed only for the others', async (t) => {
  const master = await startMaster(t, { groups: ['default', 'audit'] });
  const { store, target, run } = master;
  await master.send(later());
  await master.call('AbortMessage', { id: 1 });
  t.deepEqual((await page(master, { state: 'delayed' })).ids, []);
  const listing = callService(store, 'ListMessages', { ...target, group_id: 2 }, { state: 'delayed', limit: 1 });
  like(t, (await run(listing)).messages, [{ id: 1 }]);
});

test('a search by error finds the dead letters of a group, and none without a group', async (t) => {
  const master = await startMaster(t);
  const { store, target, run } = master;
  await master.send('a');
  await master.receive();
  await settle(master, 'NACK', [1, 1], { dead: true, reason: Buffer.from('card declined') });
  const search = { state: 'dead', reason: 'declined', limit: 1 };
  t.deepEqual((await page(master, search)).ids, [1]);
  t.deepEqual((await run(callService(store, 'ListMessages', { ...target, group_id: 0 }, search))).messages, []);
});

test('only delayed messages can be selected by the step at which they wait', async (t) => {
  await assertRefused(t, page(await startMaster(t), { waiting_step: 'go' }), 'invalid_argument', /must be delayed/);
});

test('a search by waiting step examines fewer messages if their journals are long', async (t) => {
  // A message costs 21, and a quarter for each entry.
  const master = await startWithLimits(t, { scanned_messages_max: 22 });
  const { call } = master;
  await master.send('long', 'short', 'retried', 'short');
  await master.receive();
  for (const name of ['a', 'b', 'c']) await call('RecordStep', { id: 1, lease: 1, kind: StepKind.run, name });
  for (const id of [1, 2, 4]) await call('RecordStep', { id, lease: id, kind: StepKind.signal, name: 'go' });
  await settle(master, 'NACK', [3, 3], { duration_ms: HOUR_MS });
  const search = { state: 'delayed', waiting_step: 'go' };
  t.deepEqual(await page(master, search), { ids: [1], next: 1 });
  t.deepEqual(await page(master, { ...search, after: 1 }), { ids: [2], next: 3 });
  t.deepEqual(await page(master, { ...search, after: 2 }), { ids: [4], next: 0 });
});

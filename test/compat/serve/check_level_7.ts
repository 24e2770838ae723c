/** Checks that the states of `level_7_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import type { Queue } from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { type IdOf, type Opened, outcomeOfAbort } from './check_level_4.js';
import { consume } from './check_states.js';
import { receiveOne } from './level_4_states.js';
import { batchedQueues, ONLY_SKIPPED, ofKind } from './level_7_states.js';
import { type Api, PLACES } from './released_cluster.js';
import { send, settle } from './write_states.js';

async function assertNothingReady(t: ExecutionContext, api: Api, queue: string, group = 'default'): Promise<void> {
  const { messages } = await api.call<{ messages: [] }>('POST', `queues/${queue}/receive`, { group, wait_ms: 0 });
  t.deepEqual(messages, [], `${queue} ${group}`);
}

/** Waits until a field of a message's status in its first group has this value. */
async function assertStatus(t: ExecutionContext, api: Api, path: string, field: string, value: unknown): Promise<void> {
  const read = async (): Promise<unknown> =>
    (await api.call<{ groups: Record<string, unknown>[] }>('GET', path)).groups[0]?.[field];
  await assertEventually(t, read, value);
}

async function assertDedupIds(t: ExecutionContext, queue: Queue<string>, idOf: IdOf): Promise<void> {
  const sendAgain = (kind: string): Promise<unknown> => queue.kind(kind).send('again', { dedupId: 'order-17' });
  for (const kind of ['mail', 'sms']) like(t, await sendAgain(kind), { id: idOf(queue.name, kind), duplicate: true });
  like(t, await sendAgain('fax'), { duplicate: false });
}

async function assertFilter(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const earlier = await receiveOne(api, queue);
  like(t, earlier, { body: '"earlier"', excluded: true });
  await settle(api, queue, 'ack', earlier);
  await api.call('POST', `queues/${queue}/messages/${idOf(queue, 'delayed')}/reschedule`, { delay_ms: 0 });
  await send(api, queue, { messages: ['push', 'mail'].map((kind) => ({ body: kind, ...ofKind(kind) })) });
  t.deepEqual(await consume(api, queue, 'default'), ['mail']);
  // The stored hashes decide which of the skipped messages the new filter passes.
  await api.call('PATCH', `queues/${queue}/groups/default`, { kinds: ['fax', 'mail', 'sms'] });
  like(t, await api.call('POST', `queues/${queue}/groups/default/replay`, ONLY_SKIPPED), { count: 2 });
  t.deepEqual(await consume(api, queue, 'default'), ['"delayed"', '"skipped"']);
}

async function assertHolds(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  // A change of the queue would end the holds if their partition had lost the count of resumptions.
  await api.call('PATCH', `queues/${queue}`, { max_attempts: 9 });
  t.deepEqual(await consume(api, queue, 'default'), ['"free"']);
  await assertNothingReady(t, api, queue, 'audit');
  for (const group of ['default', 'audit']) await api.call('POST', `queues/${queue}/groups/${group}/resume`);
  t.deepEqual(await consume(api, queue, 'default'), ['"held"', '"postponed"']);
  t.deepEqual(await consume(api, queue, 'audit'), ['"free"', '"held"', '"postponed"']);
}

/** Receives a workflow that must clean up, and ends it as a handler that rethrows the abort does. */
async function assertCleansUp(t: ExecutionContext, api: Api, queue: string, outcome: string): Promise<void> {
  const saga = await receiveOne(api, queue);
  like(t, saga.steps, [{ kind: 'start', abort_requested: true }, { name: 'reserve' }]);
  // biome-ignore lint/suspicious/noThenProperty: the route has a field of this name.
  const failure = { receipt: saga.receipt, on_abort: 'throw', then: 'end', aborted: true };
  await api.call('POST', `queues/${queue}/step-failures`, failure);
  await api.call('POST', `queues/${queue}/nack`, { receipts: [saga.receipt] });
  await assertStatus(t, api, `queues/${queue}/messages/${saga.id}`, 'outcome', outcome);
}

async function assertLetterStaysAborted(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true });
  await assertStatus(t, api, `queues/${queue}/messages/${idOf(queue, 'aborted')}`, 'outcome', 'aborted');
  t.deepEqual(await consume(api, queue, 'default'), ['"wanted"']);
}

async function assertParentFollowsChild(t: ExecutionContext, api: Api, queue: string, outcome: string): Promise<void> {
  await assertNothingReady(t, api, queue);
  await assertCleansUp(t, api, `${queue}-children`, outcome);
  t.deepEqual(await consume(api, queue, 'default'), ['"parent"']);
}

async function assertParentWaits(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const [children, path] = [`${queue}-children`, `queues/${queue}/messages/${idOf(queue, 'parent')}`];
  await settle(api, children, 'nack', await receiveOne(api, children), { dead: true });
  await assertStatus(t, api, path, 'dead_children', 2);
  await api.call('POST', `queues/${children}/dead-letters/redrive`, { all: true });
  t.deepEqual(await consume(api, children, 'default'), ['first', 'second']);
  t.deepEqual(await consume(api, queue, 'default'), ['"parent"']);
  await assertStatus(t, api, path, 'children', { total: 2, acknowledged: 2, failed: 0 });
}

/** The cut is reported only while `history_ms` would keep the removed message. */
async function assertCut(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  like(t, await api.call('GET', `queues/${queue}`), { history_cut_by: 'size' });
  await api.call('PATCH', `queues/${queue}`, { history_ms: 60_000 });
  like(t, await api.call('GET', `queues/${queue}`), { history_cut_by: undefined });
}

async function assertServes(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  await send(api, queue, { messages: [{ body: 'new' }] });
  t.deepEqual(await consume(api, queue, 'default'), ['new']);
}

/** Tries the dedup ids, filters, holds, aborted dead letters, children, the history cut and the queues of a batch. */
export async function assertLevel7(t: ExecutionContext, opened: Opened): Promise<void> {
  const { api, client, idOf } = opened;
  const check = async (place: string): Promise<void> => {
    await assertDedupIds(t, client.queue<string>(`${place}-kinds`), idOf);
    for (const suffix of ['', '-moved']) {
      await assertFilter(t, api, `${place}-filtered${suffix}`, idOf);
      await assertHolds(t, api, `${place}-held${suffix}`);
    }
    t.deepEqual(await consume(api, `${place}-corrected`, 'default'), ['"skipped"']);
    await assertCleansUp(t, api, `${place}-aborted-saga`, outcomeOfAbort(opened));
    await assertLetterStaysAborted(t, api, `${place}-aborted-letter`, idOf);
    await assertParentFollowsChild(t, api, `${place}-replacing`, outcomeOfAbort(opened));
    await assertParentWaits(t, api, `${place}-awaiting`, idOf);
    await assertCut(t, api, `${place}-cut`);
    for (const queue of batchedQueues(place)) await assertServes(t, api, queue);
  };
  await Promise.all(PLACES.map(check));
}

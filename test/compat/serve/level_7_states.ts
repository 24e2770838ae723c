/** Writes the states that feature level 7 adds, and the dedup ids of kinds, which came with the same release. */
import assert from 'node:assert/strict';
import type * as Sdk from '../../../src/ts/client.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { ackWithResult, create, ids, moveToStore2, receiveOne, sendNamed } from './level_4_states.js';
import { untilStatus } from './level_5_states.js';
import { ADMIN_SECRET, type Api, type FixtureCluster, type Message, WRITTEN_AT_MS } from './released_cluster.js';
import { send, settle, YEAR_MS } from './write_states.js';

/** The limit on history with which the nodes write the fixtures. Only the history of `writeCut` exceeds its share. */
export const HISTORY_BYTES = 64 * 1024;
/** The request that replays all messages which a group has skipped. */
export const ONLY_SKIPPED = { since: new Date(WRITTEN_AT_MS).toISOString(), only_skipped: true };

/** The fields of a message of this kind. */
export function ofKind(kind: string): { headers: Record<string, string> } {
  return { headers: { 'phxqueue-kind': kind } };
}

/** The names of the queues that are created at the same time. */
export function batchedQueues(place: string): string[] {
  return [1, 2, 3, 4].map((number) => `${place}-batch-${number}`);
}

/** Writes a filter, a message from before it, one that it has passed, a skipped one and a delayed one. */
async function writeFiltered(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  await sendNamed(api, queue, 'handled', ofKind('mail'));
  await ackWithResult(api, queue, 'sent');
  await sendNamed(api, queue, 'earlier', ofKind('fax'));
  await api.call('PATCH', `queues/${queue}/groups/default`, { kinds: ['mail'] });
  await sendNamed(api, queue, 'skipped', ofKind('sms'));
  await sendNamed(api, queue, 'delayed', { delay_ms: YEAR_MS, ...ofKind('fax') });
}

/** Writes the backlog that a replay with `only_skipped` gives a group whose filter was corrected. */
async function writeCorrected(api: Api, queue: string): Promise<void> {
  await writeFiltered(api, queue);
  await ackWithResult(api, queue, 'faxed');
  await api.call('PATCH', `queues/${queue}/groups/default`, { kinds: ['mail', 'sms'] });
  await api.call('POST', `queues/${queue}/groups/default/replay`, ONLY_SKIPPED);
}

/** Holds the tenant `acme` in the default group, and the whole group `audit`. Both groups were resumed before. */
async function writeHolds(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { groups: ['default', 'audit'] });
  await sendNamed(api, queue, 'postponed', { tenant: 'acme' });
  for (const [group, hold] of Object.entries({ default: 'tenant', audit: 'group' })) {
    await api.call('POST', `queues/${queue}/groups/${group}/resume`);
    await settle(api, queue, 'release', await receiveOne(api, queue, { group }), { delay_ms: YEAR_MS, hold });
  }
  await sendNamed(api, queue, 'held', { tenant: 'acme' });
  await sendNamed(api, queue, 'free', { tenant: 'globex' });
}

/** Receives a workflow that catches aborts, records a step, and makes it a dead letter. */
async function failSaga(api: Api, queue: string): Promise<void> {
  const saga = await receiveOne(api, queue);
  await api.call('POST', `queues/${queue}/steps`, {
    receipt: saga.receipt,
    name: 'reserve',
    value: '1',
    on_abort: 'throw',
  });
  await settle(api, queue, 'nack', saga, { dead: true });
}

/** Aborts a dead workflow, which must still clean up. */
async function writeAbortedSaga(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2);
  const path = await sendNamed(api, queue, 'saga');
  await failSaga(api, queue);
  await api.call('POST', `${path}/abort`, { reason: 'not wanted' });
}

/** Aborts one of two letters that have moved to a `dead_letter_queue`. */
async function writeAbortedLetter(api: Api, queue: string, target: string): Promise<void> {
  await create(api, target, 2);
  await create(api, queue, 1, { dead_letter_queue: target });
  for (const name of ['aborted', 'wanted']) {
    await sendNamed(api, queue, name);
    await settle(api, queue, 'nack', await receiveOne(api, queue), { dead: true });
  }
  const haveMoved = async (): Promise<boolean> =>
    (await api.call<{ dead: number }>('GET', `queues/${queue}/groups/default`)).dead === 0;
  await until('the dead letters have moved', haveMoved);
  await api.call('POST', `queues/${queue}/messages/${ids[`${queue} aborted`]}/abort`, { reason: 'not wanted' });
}

/** Starts a workflow whose step `ship` sends children to the other store. */
async function startParent(api: Api, queue: string, bodies: string[], options = {}): Promise<Message> {
  await create(api, queue, 1);
  await create(api, `${queue}-children`, 2);
  await sendNamed(api, queue, 'parent');
  const parent = await receiveOne(api, queue);
  const spawn = { name: 'ship', queue: `${queue}-children`, messages: bodies.map((body) => ({ body })) };
  await api.call('POST', `queues/${queue}/spawn`, { receipt: parent.receipt, ...spawn, ...options });
  return parent;
}

/** Writes a redriven parent that waits for the clean-up of the child which it replaces. */
async function writeReplaced(api: Api, queue: string): Promise<void> {
  const parent = await startParent(api, queue, ['replaced']);
  await failSaga(api, `${queue}-children`);
  await untilStatus(api, queue, 'parent', /"failed":1/);
  await settle(api, queue, 'nack', parent, { dead: true });
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true, from_step: 'ship' });
  // This receive gets nothing, and suspends the parent.
  assert.deepEqual((await api.call<{ messages: [] }>('POST', `queues/${queue}/receive`, { wait_ms: 0 })).messages, []);
  const isRedriven = async (): Promise<boolean> =>
    (await api.call<{ ready: number }>('GET', `queues/${queue}-children/groups/default`)).ready === 1;
  await until('the child is redriven for its clean-up', isRedriven);
  await untilStatus(api, queue, 'parent', /^(?!.*"dead_children":1).*"replaced_children":1/);
}

/** Writes a parent that waits for dead children. One child is dead, and the other has not run. */
async function writeAwaited(api: Api, queue: string): Promise<void> {
  const { receipt } = await startParent(api, queue, ['first', 'second'], { on_dead_child: 'wait' });
  await api.call('POST', `queues/${queue}/suspend`, { receipt, name: 'shipped', for: 'children' });
  await settle(api, `${queue}-children`, 'nack', await receiveOne(api, `${queue}-children`), { dead: true });
  await untilStatus(api, queue, 'parent', /"dead_children":1/);
}

/** Finishes a message that is too large for the history. */
async function writeCut(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  await send(api, queue, { messages: [{ body: 'x'.repeat(HISTORY_BYTES) }] });
  await ackWithResult(api, queue, 'done');
  const isCut = async (): Promise<boolean> => 'history_cut_by' in (await api.call<object>('GET', `queues/${queue}`));
  await until('the history is cut', isCut);
}

/** Sends two messages that share a dedup id, but not their kind. */
async function writeDedupIds(api: Api, queue: Sdk.Queue<string>): Promise<void> {
  await create(api, queue.name, 2);
  const options = { dedupId: 'order-17', dedupMode: 'window' } as const;
  for (const kind of ['mail', 'sms']) ids[`${queue.name} ${kind}`] = (await queue.kind(kind).send(kind, options)).id;
}

/** Writes the states of level 7, in queues whose names begin with `place`. `sdk` is that of the release. */
export async function writeLevel7({ api, cluster }: FixtureCluster, sdk: typeof Sdk, place: string): Promise<void> {
  const options = { apiKey: ADMIN_SECRET, timeoutMs: TEST_TIMEOUT_MS, logger: SILENT_LOGGER };
  const client = await sdk.connect(cluster.urls, options);
  await writeDedupIds(api, client.queue<string>(`${place}-kinds`)).finally(() => client.close({ timeoutMs: 1 }));
  for (const [name, write] of Object.entries({ filtered: writeFiltered, held: writeHolds })) {
    await write(api, `${place}-${name}`);
    await write(api, `${place}-${name}-moved`);
    await moveToStore2(api, `${place}-${name}-moved`);
  }
  await writeCorrected(api, `${place}-corrected`);
  await writeAbortedSaga(api, `${place}-aborted-saga`);
  await writeAbortedLetter(api, `${place}-aborted-letter`, `${place}-letters`);
  await writeReplaced(api, `${place}-replacing`);
  await writeAwaited(api, `${place}-awaiting`);
  await writeCut(api, `${place}-cut`);
  // The changes that arrive during the commit of the first one share a command.
  await Promise.all(batchedQueues(place).map((queue) => create(api, queue, 1)));
}

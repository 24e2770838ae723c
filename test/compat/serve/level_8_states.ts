/** Writes the states that feature level 8 adds. Those that need a restore are in `generate_backups.ts`. */
import assert from 'node:assert/strict';
import type * as Sdk from '../../../src/ts/client.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { create, ids, moveToStore2, receiveOne, sendNamed } from './level_4_states.js';
import { untilStatus } from './level_5_states.js';
import { ofKind } from './level_7_states.js';
import { ADMIN_SECRET, type Api, type FixtureCluster, type Keys, type Message, secretOf } from './released_cluster.js';
import { send, settle } from './write_states.js';

/** The setting of a queue, and the field with which a worker declares that it supports it. */
export const STABLE = { stable_keys: true };
/** The version of the worker that begins the workflows. */
export const WORKER_VERSION = 3;
/** When the purged delayed message is due. */
export const PURGED_DUE_AT = '2026-06-01T00:00:00.000Z';

/** The keys that the release has given to messages and steps, by their queue and name. */
export const keys: Record<string, Keys> = {};

/** The keys of a delivery. */
export function keysOf({ idempotency_key, work_id, inbox_id }: Message): Keys {
  return { idempotency_key, work_id, inbox_id };
}

/** The outbox id of a row, by a digit. */
export function outboxId(digit: number): string {
  return `6f1c2a9e-3b7d-4e58-9a10-c4d2e8f7b63${digit}`;
}

/** The request with which a relay sends a row, a duplicate of it, and a second row. */
export function rowsRequest(): Record<string, unknown> {
  const messages = ['a', 'a', 'b'].map((dedup_id, at) => {
    return { body: JSON.stringify(dedup_id), dedup_id, headers: { 'outbox-id': outboxId(at) } };
  });
  return { messages, source: { id: 'outbox-1', outbox: 'shop', first_sequence: 1, previous_sequence: 0 } };
}

/** Sends one control of the outbox of `rowsRequest`, and resolves to its verdict. */
export async function sendControl(api: Api, queue: string, sequence: number, control: object): Promise<unknown> {
  const controls = [{ created_at: '2026-01-01T00:00:00Z', ...control }];
  const request = { outbox: 'shop', first_sequence: sequence, previous_sequence: sequence - 1, controls };
  const path = `queues/${queue}/sources/outbox-1/controls`;
  return (await api.call<{ results: { verdict?: string }[] }>('POST', path, request)).results[0]?.verdict;
}

/** The handler of the recorded orders. It reports the key of each action, and the key that each undo gets. */
export function ordering(
  report: (name: string, key: string) => void,
): (message: Sdk.Message<string>) => Promise<unknown> {
  return async ({ body, step }) => {
    const act = (name: string, options: { final: true } | { undo(context: { actionKey: string }): void }) =>
      step.run(name, ({ idempotencyKey }) => report(`${body} ${name}`, idempotencyKey), options);
    await act('charge', { undo: ({ actionKey }) => report(`${body} refund`, actionKey) });
    if (body === 'shipped') await act('ship', { final: true });
    await step.waitFor('go');
    return step.version;
  };
}

/** Writes three orders that wait after their charge. One has passed its final step, and one must be undone. */
async function writeOrders(api: Api, queue: Sdk.Queue<string>): Promise<void> {
  await create(api, queue.name, 1, STABLE);
  const report = (name: string, idempotency_key: string): void => {
    keys[`${queue.name} ${name}`] = { idempotency_key };
  };
  const worker = queue.work(ordering(report), { version: WORKER_VERSION });
  for (const body of ['waiting', 'shipped', 'aborted']) {
    await sendNamed(api, queue.name, body);
    await untilStatus(api, queue.name, body, /"state":"delayed"/);
  }
  await worker.close();
  await queue.abort(ids[`${queue.name} aborted`] ?? '');
}

/** Lets one message send a child and a follow-up, and the other one die. Returns the keys of all five messages. */
export async function deriveWork(api: Api, queue: string): Promise<Record<string, Keys>> {
  const [target, found]: [string, Record<string, Keys>] = [`${queue}-derived`, {}];
  const receive = async (from: string): Promise<Message> => {
    const message = await receiveOne(api, from, STABLE);
    found[`${from} ${message.body}`] = keysOf(message);
    return message;
  };
  const messages = [await receive(queue), await receive(queue)];
  const [failing, parent] = messages.sort(({ body = '' }, other) => body.localeCompare(other.body ?? ''));
  assert.ok(failing && parent);
  const { receipt } = parent;
  const spawn = { name: 'ship', queue: target, messages: [{ body: 'child' }], done: true };
  await api.call('POST', `queues/${queue}/spawn`, { receipt, ...spawn });
  await settle(api, target, 'ack', await receive(target));
  await api.call('POST', `queues/${queue}/ack`, { acks: [{ receipt, send: [{ queue: target, body: 'follow-up' }] }] });
  await settle(api, target, 'ack', await receive(target));
  await settle(api, queue, 'nack', failing, { dead: true });
  await settle(api, target, 'ack', await receive(target));
  return found;
}

/** Writes finished work for a replay to repeat. The failing message was redriven with new keys before its last death. */
async function writeIdentities(api: Api, queue: string): Promise<void> {
  await create(api, `${queue}-derived`, 2, STABLE);
  await create(api, queue, 1, STABLE);
  await send(api, queue, { messages: [{ body: 'failing' }] });
  await settle(api, queue, 'nack', await receiveOne(api, queue, STABLE), { dead: true });
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true, new_keys: true });
  await api.call('PATCH', `queues/${queue}`, { dead_letter_queue: `${queue}-derived` });
  await send(api, queue, { messages: [{ body: 'parent' }] });
  Object.assign(keys, await deriveWork(api, queue));
}

/** Writes the rows of an outbox, and a signal for the first one. That one has been delivered. */
async function writeOutbox(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, STABLE);
  const sent = await send(api, queue, rowsRequest());
  ids[`${queue} a`] = sent.ids[0] ?? '';
  const signal = { name: 'paid', value: '17' };
  assert.equal(await sendControl(api, queue, 4, { outbox_id: outboxId(0), signal }), 'timely');
  const first = await receiveOne(api, queue, STABLE);
  keys[`${queue} a`] = keysOf(first);
  await settle(api, queue, 'release', first);
}

/** Writes a dead workflow with an open undo, which stays out of the `dead_letter_queue`. */
async function writeStaying(api: Api, queue: string): Promise<void> {
  await create(api, `${queue}-failed`, 2);
  await create(api, queue, 1, { dead_letter_queue: `${queue}-failed`, ...STABLE });
  await sendNamed(api, queue, 'charged');
  const order = await receiveOne(api, queue, STABLE);
  const begin = { name: 'charge', action_key: 'key of the charge' };
  await api.call('POST', `queues/${queue}/steps`, { receipt: order.receipt, begin });
  await settle(api, queue, 'nack', order, { dead: true });
}

/** Writes a message that has been postponed twice, and a later one that it must let pass. */
async function writeYielding(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  await sendNamed(api, queue, 'postponed');
  for (const _ of ['first', 'second'])
    await settle(api, queue, 'release', await receiveOne(api, queue), { delay_ms: 1 });
  await untilStatus(api, queue, 'postponed', /"state":"ready"/);
  await sendNamed(api, queue, 'later');
}

/** Writes a finished message, and a ready and a delayed one that a purge has moved to the history. */
async function writePurged(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, STABLE);
  await sendNamed(api, queue, 'finished');
  await settle(api, queue, 'ack', await receiveOne(api, queue, STABLE));
  await sendNamed(api, queue, 'ready');
  await sendNamed(api, queue, 'delayed', { deliver_at: PURGED_DUE_AT });
  await api.call('POST', `queues/${queue}/groups/default/purge`);
  await untilStatus(api, queue, 'delayed', /"outcome":"purged"/);
}

/** Writes a protected queue after a purge and an abort by filter, and a key with the right `operate` and its name. */
async function writeProtected(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2, { protected: true });
  for (const kind of ['mail', 'sms', 'fax']) await sendNamed(api, queue, kind, ofKind(kind));
  await api.call('POST', `queues/${queue}/groups/default/purge`, { kind: 'sms' });
  await api.call('POST', `queues/${queue}/abort`, { kind: 'fax', reason: 'not wanted' });
  await api.call('PUT', `queues/${queue}/groups/mailer`, { add_kinds: ['mail'] });
  await api.call('PATCH', `queues/${queue}/groups/mailer`, { add_kinds: ['sms'] });
  const grants = [{ right: 'operate', queues: queue }];
  await api.call('POST', 'keys', { name: queue, secret: secretOf(queue), grants });
}

/** Writes the states of level 8, in queues whose names begin with `place`. `sdk` is that of the release. */
export async function writeLevel8({ api, cluster }: FixtureCluster, sdk: typeof Sdk, place: string): Promise<void> {
  const options = { apiKey: ADMIN_SECRET, timeoutMs: TEST_TIMEOUT_MS, logger: SILENT_LOGGER };
  const client = await sdk.connect(cluster.urls, options);
  await writeOrders(api, client.queue<string>(`${place}-orders`)).finally(() => client.close({ timeoutMs: 1 }));
  await writeIdentities(api, `${place}-identities`);
  await writeOutbox(api, `${place}-outbox`);
  await writeStaying(api, `${place}-staying`);
  await writeYielding(api, `${place}-yielding`);
  await writePurged(api, `${place}-unpurged`);
  await writeProtected(api, `${place}-protected`);
  await api.call('PUT', `relays/${place}`, { name: `relay of the ${place}`, state: 'sending' });
  // A move copies the partition's snapshot into the log, so these put the new parts of a snapshot there.
  if (place === 'log')
    for (const name of ['orders', 'identities', 'outbox', 'staying', 'unpurged'])
      await moveToStore2(api, `${place}-${name}`);
}

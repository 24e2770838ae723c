/** Writes the states that the fixtures of all releases from 0.2.0 on have in common. */
import assert from 'node:assert/strict';
import { until } from '../../support/waiting.js';
import { type Api, type Message, type RecordedSend, secretOf } from './released_cluster.js';

/** Longer than any test of the fixtures waits. */
export const YEAR_MS = 365 * 86_400_000;
/** Queue settings under which nothing ends before the fixtures are opened. */
export const SETTINGS = { lease_ms: 12 * 3_600_000, dedup_window_ms: YEAR_MS, history_ms: YEAR_MS };

/** The sends that the tests repeat. */
export const sends: RecordedSend[] = [];
/** The receipt of the message in flight, by queue. */
export const receipts: Record<string, string> = {};

/** Sends messages, and checks that each got an id. */
export async function send(api: Api, queue: string, request: Record<string, unknown>): Promise<RecordedSend> {
  const { results } = await api.call<{ results: { id: string }[] }>('POST', `queues/${queue}/messages`, request);
  const ids = results.map(({ id }) => id);
  assert.ok(ids.every(Boolean), JSON.stringify(results));
  return { queue, request, ids };
}

/** Sends a message whose key and dedup id are its body, and leases it to the group `billing`. */
export async function lease(api: Api, queue: string, body: string): Promise<Message> {
  sends.push(await send(api, queue, { messages: [{ body, key: body, dedup_id: body }] }));
  const [message, ...others] = await api.receive(queue, 'billing');
  assert.ok(message?.body === body && others.length === 0);
  return message;
}

/** Settles a message, and checks that its lease was live. */
export async function settle(
  api: Api,
  queue: string,
  action: string,
  { receipt }: Message,
  fields = {},
): Promise<void> {
  const reply = await api.call('POST', `queues/${queue}/${action}`, { receipts: [receipt], ...fields });
  assert.deepEqual(reply, { results: [{ ok: true }] });
}

/** Creates a queue with a message in each state. Each body names the state in the group `billing`. */
async function writeStates(api: Api, queue: string): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, groups: ['billing', 'audit'], tags: { team: 'payments' } });
  await api.call('PUT', `queues/${queue}/groups/audit`, { max_attempts: 9 });
  await api.call('POST', `queues/${queue}/groups/audit/pause`);
  await settle(api, queue, 'ack', await lease(api, queue, 'history'));
  receipts[queue] = (await lease(api, queue, 'in flight')).receipt;
  await send(api, queue, { messages: [{ body: 'blocked', key: 'in flight' }] });
  await settle(api, queue, 'nack', await lease(api, queue, 'backoff'), { delay_ms: YEAR_MS, reason: 'try later' });
  await settle(api, queue, 'nack', await lease(api, queue, 'dead'), { dead: true, reason: 'card declined' });
  const redriven = await lease(api, queue, 'redriven');
  await settle(api, queue, 'nack', redriven, { dead: true, reason: 'bank offline' });
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { group: 'billing', ids: [redriven.id] });
  const ready = { body: 'ready', headers: { currency: '€' }, headers_base64: { signature: '/wD+' } };
  await send(api, queue, { messages: [ready, { body: 'delayed', delay_ms: YEAR_MS }] });
}

async function writeForwarded(api: Api, queue: string, target: string): Promise<void> {
  await api.call('PUT', `queues/${target}`, SETTINGS);
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, groups: ['billing'], dead_letter_queue: target });
  await settle(api, queue, 'nack', await lease(api, queue, 'forwarded'), { dead: true, reason: 'account closed' });
  const hasMoved = async (): Promise<boolean> =>
    (await api.call<{ dead: number }>('GET', `queues/${queue}/groups/billing`)).dead === 0;
  await until('the dead letter has moved', hasMoved);
}

async function writePartitions(api: Api, queue: string): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, partitions: 4 });
  const messages = Array.from({ length: 12 }, (_, index) => ({
    key: `account-${index % 6}`,
    dedup_id: String(index),
    body_base64: Buffer.of(0xff, index).toString('base64'),
  }));
  sends.push(await send(api, queue, { messages }));
}

/** Writes each kind of state that release 0.2.0 has, in queues whose names begin with `place`. */
export async function writeAll(api: Api, place: string): Promise<void> {
  await writeStates(api, place);
  await writeForwarded(api, `${place}-source`, `${place}-failed`);
  await writePartitions(api, `${place}-partitions`);
  for (const name of [place, `${place}-revoked`]) {
    const key = { name, secret: secretOf(name), grants: [{ right: 'receive', queues: place }] };
    const { id } = await api.call<{ id: string }>('POST', 'keys', key);
    if (name !== place) await api.call('DELETE', `keys/${id}`);
  }
}

/** Writes the states that feature level 9 adds. Those that need a raise are only in the Paxos logs of `../state/`. */
import assert from 'node:assert/strict';
import { until } from '../../support/waiting.js';
import { ackWithResult, create, moveToStore2, receiveOne, sendNamed } from './level_4_states.js';
import { untilStatus } from './level_5_states.js';
import { keys, keysOf, WORKER_VERSION } from './level_8_states.js';
import type { Api, Message } from './released_cluster.js';
import { send, settle } from './write_states.js';

/** The deadline that has not passed when the fixtures are opened. */
export const START_BY = '2026-06-01T00:00:00.000Z';
/** The fields of a message whose repetitions may have another body. */
export const STAMPED = { dedup_id: 'stamped', dedup_fingerprint: 5 };
/** The wait of a parent that fails with its children. */
export const JOIN = { name: 'all', for: 'children', must_succeed: true };

/** Writes ids whose window ends before the fixtures are opened, and a follow-up whose id belongs to other work. */
async function writeOnceIds(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { dedup_window_ms: 60_000 });
  await sendNamed(api, queue, 'paid', { dedup_id: 'paid' });
  const { receipt } = await receiveOne(api, queue);
  const refund = { queue, body: '"refund"', dedup_id: 'paid' };
  await api.call('POST', `queues/${queue}/ack`, { acks: [{ receipt, send: [refund] }] });
  const isDead = async (): Promise<boolean> =>
    (await api.call<{ dead: number }>('GET', `queues/${queue}/groups/default`)).dead === 1;
  await until('the follow-up is a dead letter', isDead);
  await api.call('POST', `${await sendNamed(api, queue, 'aborted', { dedup_id: 'aborted' })}/abort`, {});
  await sendNamed(api, queue, 'stamped', STAMPED);
}

/** Writes two deadlines that pass before the fixtures are opened, and a later one. A worker has begun the first. */
async function writeDeadlines(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  const messages = ['begun', 'late'].map((body) => ({ body, start_within_ms: 1_800_000 }));
  await send(api, queue, { messages: [...messages, { body: 'timely', start_by: START_BY }] });
  await settle(api, queue, 'nack', await receiveOne(api, queue), { delay_ms: 0 });
}

/** Writes a job whose second attempt has a cut output, and whose value is not kept. */
async function writeOutput(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { keep_results: false });
  await sendNamed(api, queue, 'job');
  const write = ({ receipt }: Message, first: number, value: string, cut = false): Promise<unknown> =>
    api.call('POST', `queues/${queue}/output`, { writes: [{ receipt, first, values: [value], cut }] });
  const failing = await receiveOne(api, queue);
  await write(failing, 0, '"replaced"');
  await settle(api, queue, 'nack', failing, { delay_ms: 0 });
  const job = await receiveOne(api, queue);
  await write(job, 0, '"first"');
  await write(job, 1, '"second"', true);
  await settle(api, queue, 'ack', job, { result_omitted: 'not_kept' });
}

/** Writes two purges. The last has freed the key of a dead letter, and a refused letter has never blocked its own. */
async function writePurges(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  const purge = (): Promise<unknown> => api.call('POST', `queues/${queue}/groups/default/purge`);
  await sendNamed(api, queue, 'earlier');
  await purge();
  for (const key of ['failed', 'refused']) {
    await sendNamed(api, queue, key, { key });
    await settle(api, queue, 'nack', await receiveOne(api, queue), { dead: true, refused: key === 'refused' });
  }
  for (const key of ['failed', 'refused']) await sendNamed(api, queue, `after ${key}`, { key });
  await purge();
}

/** Writes a message that has timed out four times in a row, and then two runs with the key of their schedule. */
async function writeRetries(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  await sendNamed(api, queue, 'slow');
  for (const _ of [1, 2, 3, 4])
    await settle(api, queue, 'nack', await receiveOne(api, queue), { delay_ms: 0, timed_out: true });
  await api.call('PUT', `queues/${queue}/schedules/yearly`, { cron: '0 3 1 6 *', message: { body: 'report' } });
  for (const _ of [1, 2]) await api.call('POST', `queues/${queue}/schedules/yearly/run`);
}

/** Writes a workflow with a step that has no outcome, and with two unread signals. */
async function writeStarted(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  const path = await sendNamed(api, queue, 'order');
  const order = await receiveOne(api, queue);
  const start = { receipt: order.receipt, version: WORKER_VERSION, begin: { name: 'charge' } };
  await api.call('POST', `queues/${queue}/steps`, start);
  await api.call('POST', `${path}/signals/paid`, { value: '17' });
  await api.call('POST', `${path}/signals/vote`, { value: '17', id: 'ada' });
  await settle(api, queue, 'nack', order, { delay_ms: 0 });
}

/** Receives a parent, and spawns children of different content in the other store. */
export async function spawnByContent(api: Api, queue: string, bodies: string[], fields = {}): Promise<Message> {
  const parent = await receiveOne(api, queue);
  const children = { messages: bodies.map((body) => ({ body })), equal_before: bodies.map(() => 0) };
  const spawn = { receipt: parent.receipt, name: 'ship', queue: `${queue}-children`, ...children, ...fields };
  await api.call('POST', `queues/${queue}/spawn`, spawn);
  return parent;
}

async function startParent(api: Api, queue: string, bodies: string[], fields = {}): Promise<Message> {
  await create(api, queue, 1);
  await create(api, `${queue}-children`, 2);
  await sendNamed(api, queue, 'parent');
  return spawnByContent(api, queue, bodies, fields);
}

/** Writes a finished parent, and records the keys of its second child. */
async function writeSiblings(api: Api, queue: string): Promise<void> {
  const children = `${queue}-children`;
  const parent = await startParent(api, queue, ['first', 'second']);
  await ackWithResult(api, children, 'shipped');
  const second = await receiveOne(api, children);
  assert.equal(second.body, 'second');
  keys[children] = keysOf(second);
  await settle(api, children, 'ack', second);
  await untilStatus(api, queue, 'parent', /"acknowledged":2/);
  await settle(api, queue, 'ack', parent);
}

/** Writes a join that must succeed. One of its children is refused, and the other has not run. */
async function writeJoin(api: Api, queue: string): Promise<void> {
  const children = `${queue}-children`;
  const { receipt } = await startParent(api, queue, ['first', 'second']);
  await api.call('POST', `queues/${queue}/suspend`, { receipt, ...JOIN });
  await settle(api, children, 'nack', await receiveOne(api, children), { dead: true, refused: true });
  await untilStatus(api, queue, 'parent', /"failed":1/);
}

/** Writes an aborted parent that waits for the child of its invoke, which has begun its final step. */
async function writeDeferredAbort(api: Api, queue: string): Promise<void> {
  const children = `${queue}-children`;
  const { id, receipt } = await startParent(api, queue, ['parcel'], { invoke: true });
  await api.call('POST', `queues/${queue}/suspend`, { receipt, pending: [{ name: 'ship' }] });
  const child = await receiveOne(api, children);
  await api.call('POST', `queues/${children}/steps`, { receipt: child.receipt, begin: { name: 'label', final: true } });
  await settle(api, children, 'release', child);
  await api.call('POST', `queues/${queue}/messages/${id}/abort`, {});
}

/** Reports the mark of a continuous backup, as a follower does. The retirement before it is a command too. */
async function writeLastMark(api: Api): Promise<void> {
  await api.call('POST', 'backup/retire');
  const { began_ms } = await api.call<{ began_ms: number }>('POST', 'backup/marks', {});
  await api.call('POST', 'backup/marks', { pin: 'fixture', stored_ms: began_ms });
}

/** Writes the states of level 9, in queues whose names begin with `place`. */
export async function writeLevel9(api: Api, place: string): Promise<void> {
  await writeLastMark(api);
  // The listings leave out a queue named `-due`, because it changes as soon as the fixtures are opened.
  const writers = {
    once: writeOnceIds,
    'deadlines-due': writeDeadlines,
    output: writeOutput,
    purges: writePurges,
    retries: writeRetries,
    started: writeStarted,
    siblings: writeSiblings,
    join: writeJoin,
    deferred: writeDeferredAbort,
  };
  for (const [name, write] of Object.entries(writers)) await write(api, `${place}-${name}`);
  // A move copies the partition's snapshot into the log, so these put the new parts of a snapshot there.
  if (place === 'log')
    for (const name of ['once', 'deadlines-due', 'output', 'purges', 'retries', 'started'])
      await moveToStore2(api, `${place}-${name}`);
  // This deletion seals the queue first.
  await create(api, `${place}-deleted`, 2);
  await api.call('DELETE', `queues/${place}-deleted`);
}

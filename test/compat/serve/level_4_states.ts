/** Writes and reads the states that feature level 4 adds: workflows, aborts, unique ids, limits and moved partitions. */
import assert from 'node:assert/strict';
import { until } from '../../support/waiting.js';
import { type Api, type Message, PLACES, withoutMomentary } from './released_cluster.js';
import { receipts, SETTINGS, send, settle, YEAR_MS } from './write_states.js';

/** The messages with unique ids. Their queue's `dedup_window_ms` has passed when the fixtures are opened. */
export const UNIQUE = {
  pending: { dedup_id: 'export', dedup_mode: 'pending', delay_ms: YEAR_MS },
  replace: { dedup_id: 'draft', dedup_mode: 'replace', delay_ms: YEAR_MS, max_delay_ms: YEAR_MS },
} as const;

/** The id of each message of `sendNamed`, by its queue and body. */
export const ids: Record<string, string> = {};

/** Creates a queue that keeps results, in one store. */
export async function create(api: Api, queue: string, store: number, settings = {}): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, stores: [store], keep_results: true, ...settings });
}

/** Sends a message whose body is `name` as JSON, and returns its path. */
export async function sendNamed(api: Api, queue: string, name: string, fields = {}): Promise<string> {
  const [id = ''] = (await send(api, queue, { messages: [{ body: JSON.stringify(name), ...fields }] })).ids;
  ids[`${queue} ${name}`] = id;
  return `queues/${queue}/messages/${id}`;
}

/** Waits for a message of the default group, and leases it. */
export async function receiveOne(api: Api, queue: string, fields = {}): Promise<Message> {
  const { messages } = await api.call<{ messages: Message[] }>('POST', `queues/${queue}/receive`, {
    wait_ms: 30_000,
    ...fields,
  });
  assert.ok(messages[0], `${queue} has a message`);
  return messages[0];
}

/** Receives the next message, and acknowledges it with a result. */
export async function ackWithResult(api: Api, queue: string, result: string): Promise<void> {
  const acks = [{ receipt: (await receiveOne(api, queue)).receipt, result: JSON.stringify(result) }];
  assert.deepEqual(await api.call('POST', `queues/${queue}/ack`, { acks }), { results: [{ ok: true }] });
}

/** Starts a workflow, and records its step `charge`. Returns its path, and a function that adds to its journal. */
async function startWorkflow(api: Api, queue: string, name: string) {
  const path = await sendNamed(api, queue, name);
  const { receipt } = await receiveOne(api, queue);
  const add = (route: string, entry: object): Promise<unknown> =>
    api.call('POST', `queues/${queue}/${route}`, { receipt, ...entry });
  await add('steps', { name: 'charge', value: '17' });
  return { path, add };
}

/** Writes a workflow that waits for the signal `approved`, and has not read the signal `early`. */
async function writeWaiting(api: Api, queue: string): Promise<void> {
  const { path, add } = await startWorkflow(api, queue, 'waiting');
  // From level 5, a signal of any name would wake the suspended workflow.
  await api.call('POST', `${path}/signals/early`, { value: '"unread"' });
  await add('suspend', { name: 'approved', for: 'signal' });
}

/** Writes a workflow in each kind of wait. One of the parent's two children in the other store has ended. */
async function writeWorkflows(api: Api, queue: string, parts: string): Promise<void> {
  await create(api, queue, 1);
  await create(api, parts, 2);
  await writeWaiting(api, queue);
  const sleeping = await startWorkflow(api, queue, 'sleeping');
  await sleeping.add('suspend', { name: 'cool-off', for: 'time', timeout_ms: YEAR_MS });
  const { path, add } = await startWorkflow(api, queue, 'parent');
  await add('spawn', { name: 'parts', queue: parts, messages: [{ body: '"tea"' }, { body: '"piano"' }], done: true });
  await add('suspend', { name: 'shipped', for: 'children' });
  await ackWithResult(api, parts, 'tea is shipped');
  type Status = { groups: { children?: { acknowledged: number } }[] };
  const isCounted = async (): Promise<boolean> =>
    (await api.call<Status>('GET', path)).groups[0]?.children?.acknowledged === 1;
  await until('the parent has counted its first child', isCounted);
}

/** Writes a finished message, aborts, unique ids, and a message with its own `retry`. */
async function writeControl(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2, { dedup_window_ms: 60_000 });
  await sendNamed(api, queue, 'finished');
  await settle(api, queue, 'nack', await receiveOne(api, queue), { delay_ms: 0, reason: 'bank offline' });
  await ackWithResult(api, queue, 'charge 17');
  await api.call('POST', `${await sendNamed(api, queue, 'aborted')}/abort`, { reason: 'not wanted' });
  const running = await sendNamed(api, queue, 'running');
  receipts[queue] = (await receiveOne(api, queue)).receipt;
  await api.call('POST', `${running}/abort`, { reason: 'the customer left' });
  await sendNamed(api, queue, 'export', UNIQUE.pending);
  await sendNamed(api, queue, 'first draft', UNIQUE.replace);
  await sendNamed(api, queue, 'second draft', UNIQUE.replace);
  await sendNamed(api, queue, 'fragile', { retry: { max_attempts: 1 } });
}

/** Moves a queue to the second store, and waits until the move has ended. */
export async function moveToStore2(api: Api, queue: string): Promise<void> {
  await api.call('POST', `queues/${queue}/move`, { stores: [2] });
  const hasEnded = async (): Promise<boolean> =>
    (await api.call<{ moves: unknown[] }>('GET', 'cluster/moves')).moves.length === 0;
  await until('the move has ended', hasEnded);
}

async function writeMoved(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1);
  await writeWaiting(api, queue);
  await moveToStore2(api, queue);
}

/** Writes each kind of state of level 4, in queues whose names begin with `place`. */
export async function writeLevel4(api: Api, place: string): Promise<void> {
  await writeWorkflows(api, `${place}-flows`, `${place}-parts`);
  await writeControl(api, `${place}-control`);
  await create(api, `${place}-limited`, 1, { concurrency: 2 });
  await send(api, `${place}-limited`, { messages: ['a', 'b', 'c'].map((body) => ({ body })) });
  await writeMoved(api, `${place}-moved`);
}

/** Reads the finished messages of those queues, and the status and the children of the messages in `known`. */
export async function readLevel4(api: Api, known: Readonly<Record<string, string>>): Promise<unknown> {
  const pathOf = (name: string): string => `queues/${name.split(' ')[0]}/messages/${known[name]}`;
  const paths = [
    ...Object.keys(known).map(pathOf),
    ...PLACES.map((place) => `${pathOf(`${place}-flows parent`)}/children`),
    ...PLACES.flatMap((place) => ['parts', 'control'].map((name) => `queues/${place}-${name}/messages?state=settled`)),
  ];
  const replies = await Promise.all(paths.map(async (path) => [path, await api.call('GET', path)]));
  return withoutMomentary(Object.fromEntries(replies));
}

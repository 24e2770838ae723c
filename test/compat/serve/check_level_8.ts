/** Checks that the states of `level_8_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import * as sdk from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { type IdOf, PATIENT } from './check_level_4.js';
import { consume } from './check_states.js';
import { receiveOne } from './level_4_states.js';
import {
  deriveWork,
  keysOf,
  ordering,
  outboxId,
  PURGED_DUE_AT,
  rowsRequest,
  STABLE,
  sendControl,
  WORKER_VERSION,
} from './level_8_states.js';
import {
  ADMIN_SECRET,
  Api,
  type Contents,
  type FixtureCluster,
  type Keys,
  PLACES,
  secretOf,
  WRITTEN_AT_MS,
} from './released_cluster.js';
import { send, settle } from './write_states.js';

const SINCE = { since: new Date(WRITTEN_AT_MS).toISOString() };

/** What the release has recorded, and whether the stores were restored from its backup. */
interface Recorded {
  readonly idOf: IdOf;
  readonly keys: Readonly<Record<string, Keys>>;
  readonly is_restored: boolean;
}

/** After a restore, an abort runs the undos too, but its outcome says that steps may be missing from the journal. */
async function assertUndosRun(t: ExecutionContext, queue: sdk.Queue<string>, recorded: Recorded): Promise<void> {
  const idOf = (body: string): string => recorded.idOf(queue.name, body);
  const reported: Record<string, string> = {};
  const report = (name: string, key: string): void => {
    reported[name] = key;
  };
  queue.work(ordering(report), { version: WORKER_VERSION + 1, onError: () => undefined });
  like(t, await queue.abort(idOf('shipped')), { tooLate: true });
  await queue.signal(idOf('shipped'), 'go');
  t.is(await queue.result(idOf('shipped'), PATIENT), WORKER_VERSION);
  await queue.abort(idOf('waiting'));
  for (const body of ['waiting', 'aborted']) {
    const outcome = async (): Promise<unknown> => (await queue.get(idOf(body))).groups[0]?.outcome;
    await assertEventually(t, outcome, recorded.is_restored ? 'dead_lettered' : 'aborted');
  }
  const chargeOf = (body: string): unknown => recorded.keys[`${queue.name} ${body} charge`]?.idempotency_key;
  t.deepEqual(reported, { 'waiting refund': chargeOf('waiting'), 'aborted refund': chargeOf('aborted') });
}

/** The replay derives the keys of the child, the follow-up and the dead letter's copy again. */
async function assertSameWork(t: ExecutionContext, api: Api, queue: string, { keys }: Recorded): Promise<void> {
  await api.call('POST', `queues/${queue}/groups/default/replay`, SINCE);
  const recorded = Object.entries(keys).filter(([name]) => name.startsWith(queue));
  t.deepEqual(await deriveWork(api, queue), Object.fromEntries(recorded));
}

async function assertOutbox(t: ExecutionContext, api: Api, queue: string, recorded: Recorded): Promise<void> {
  const [stored, first] = [{ verdict: 'stored_stable' }, recorded.keys[`${queue} a`]];
  like(t, await api.call('POST', `queues/${queue}/messages`, rowsRequest()), {
    results: [stored, { verdict: 'duplicate', target: outboxId(0) }, stored],
  });
  const verdict = await sendControl(api, queue, 5, { outbox_id: outboxId(2), abort: {} });
  t.is(verdict, recorded.is_restored ? 'aborted' : 'aborted_unstarted');
  const message = await receiveOne(api, queue, STABLE);
  t.deepEqual(keysOf(message), first);
  const wait = { receipt: message.receipt, name: 'paid', for: 'signal' };
  like(t, await api.call('POST', `queues/${queue}/suspend`, wait), { value: '17' });
  // A row that the queue has lost gets the same keys again, also under another source.
  await api.call('DELETE', `queues/${queue}/messages/${message.id}`);
  const row = { body: '"a"', dedup_id: 'a', headers: { 'outbox-id': outboxId(0) }, row: stored };
  await send(api, queue, {
    messages: [row],
    source: { id: 'outbox-2', outbox: 'shop', first_sequence: 1, previous_sequence: 0 },
  });
  t.deepEqual(keysOf(await receiveOne(api, queue, STABLE)), first);
}

async function assertLetterStays(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  like(t, await api.call('POST', `queues/${queue}/dead-letters/drop`, { all: true }), { count: 0, left_out: 1 });
  like(t, await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true }), { count: 1 });
  const { receipt } = await receiveOne(api, queue, STABLE);
  like(t, await api.call('POST', `queues/${queue}/undo`, { receipt, reason: 'sold out' }), {
    undos: [{ name: 'charge', action_key: 'key of the charge' }],
  });
}

async function assertYields(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  for (const body of ['"later"', '"postponed"']) {
    const message = await receiveOne(api, queue);
    t.is(message.body, body);
    await settle(api, queue, 'ack', message);
  }
}

async function assertPurgeReversed(t: ExecutionContext, api: Api, queue: string, { idOf }: Recorded): Promise<void> {
  like(t, await api.call('POST', `queues/${queue}/groups/default/replay`, { only_purged: true, ...SINCE }), {
    count: 2,
  });
  t.is((await receiveOne(api, queue, STABLE)).body, '"ready"');
  like(t, await api.call('GET', `queues/${queue}/messages/${idOf(queue, 'delayed')}`), {
    groups: [{ state: 'delayed', due_at: PURGED_DUE_AT }],
  });
}

async function assertProtected(t: ExecutionContext, api: Api, urls: string[], queue: string): Promise<void> {
  await t.throwsAsync(api.call('DELETE', `queues/${queue}`), { message: /protected/ });
  t.deepEqual(await consume(api, queue, 'default'), ['"mail"']);
  const operator = new Api(urls, secretOf(queue));
  const paused = await operator.call('POST', `queues/${queue}/groups/mailer/pause`);
  like(t, paused, { paused: true, kinds: ['mail', 'sms'] });
  await t.throwsAsync(operator.call('POST', `queues/${queue}/dead-letters/drop`, { all: true }), { code: 'forbidden' });
}

/** Tries the undos, versions, keys, the outbox's rows, a staying letter, yielding, a purge, protection and the relays. */
export async function assertLevel8(
  t: ExecutionContext,
  { api, cluster }: FixtureCluster,
  { ids, keys = {} }: Contents,
  is_restored: boolean,
): Promise<void> {
  const recorded: Recorded = { idOf: (queue, body) => ids?.[`${queue} ${body}`] ?? '', keys, is_restored };
  const client = await sdk.connect(cluster.urls, { apiKey: ADMIN_SECRET, ...PATIENT });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  const check = async (place: string): Promise<void> => {
    await assertUndosRun(t, client.queue<string>(`${place}-orders`), recorded);
    await assertSameWork(t, api, `${place}-identities`, recorded);
    await assertOutbox(t, api, `${place}-outbox`, recorded);
    await assertLetterStays(t, api, `${place}-staying`);
    await assertYields(t, api, `${place}-yielding`);
    await assertPurgeReversed(t, api, `${place}-unpurged`, recorded);
    await assertProtected(t, api, cluster.urls, `${place}-protected`);
  };
  await Promise.all(PLACES.map(check));
  like(t, await api.call('GET', 'relays'), { relays: PLACES.map((id) => ({ id, name: `relay of the ${id}` })) });
}

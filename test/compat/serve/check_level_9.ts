/** Checks that the states of `level_9_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import type { IdOf, Opened } from './check_level_4.js';
import { consume } from './check_states.js';
import { receiveOne } from './level_4_states.js';
import { keysOf, WORKER_VERSION } from './level_8_states.js';
import { JOIN, STAMPED, START_BY, spawnByContent } from './level_9_states.js';
import { type Api, PLACES, WRITTEN_AT_MS } from './released_cluster.js';
import { settle } from './write_states.js';

async function assertOnceIds(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const sendAgain = (body: string, fields: object): Promise<unknown> =>
    api.call('POST', `queues/${queue}/messages`, { messages: [{ body: JSON.stringify(body), ...fields }] });
  const duplicateOf = (body: string): object => ({ results: [{ id: idOf(queue, body), duplicate: true }] });
  like(t, await sendAgain('paid', { dedup_id: 'paid' }), duplicateOf('paid'));
  like(t, await sendAgain('later stamp', STAMPED), duplicateOf('stamped'));
  await t.throwsAsync(sendAgain('other', { dedup_id: 'paid' }), { code: 'dedup_conflict' });
  await t.throwsAsync(sendAgain('aborted', { dedup_id: 'aborted' }), { code: 'dedup_conflict' });
  const { messages } = await api.call<{ messages: { reason: string }[] }>('GET', `queues/${queue}/dead-letters`);
  t.regex(messages.map(({ reason }) => reason).join('\n'), /^dedup_conflict: .*$/);
}

async function assertDeadlines(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  const expired = async (): Promise<unknown> =>
    (await api.call<{ expired: number }>('GET', `queues/${queue}/groups/default`)).expired;
  await assertEventually(t, expired, 1);
  like(t, await api.call('GET', `queues/${queue}/messages`), {
    messages: [
      { body: 'begun', start_by: undefined },
      { body: 'timely', start_by: START_BY },
    ],
  });
  t.deepEqual(await consume(api, queue, 'default'), ['begun', 'timely']);
}

async function assertOutput(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const id = idOf(queue, 'job');
  const chunks = [{ attempt: 2, value: '"first"' }, { attempt: 2, value: '"second"' }, { cut: true }];
  like(t, await api.call('POST', `queues/${queue}/output/read`, { readers: [{ id }] }), {
    results: [{ chunks, outcome: 'acknowledged' }],
  });
  like(t, await api.call('GET', `queues/${queue}/messages/${id}/status`), { result_omitted: 'not_kept' });
}

async function assertLastPurgeReversed(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  like(t, await api.call('POST', `queues/${queue}/groups/default/replay`, { only_purged: true }), { count: 2 });
  t.deepEqual(await consume(api, queue, 'default'), ['"after refused"']);
  like(t, await api.call('GET', `queues/${queue}/messages/${idOf(queue, 'after failed')}/status`), {
    blocked_by: idOf(queue, 'failed'),
  });
}

/** The fifth timeout makes a dead letter, and the dead run of a schedule does not block the next one. */
async function assertRetries(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  like(t, await api.call('GET', `queues/${queue}`), { max_attempts: 25, strict_order: null });
  like(t, await api.call('GET', `queues/${queue}/schedules/yearly`), { missed: 'all' });
  const slow = await receiveOne(api, queue);
  like(t, slow, { body: '"slow"', attempt: 5, last_attempt: false, timeout_is_final: true });
  await settle(api, queue, 'nack', slow, { timed_out: true });
  await settle(api, queue, 'nack', await receiveOne(api, queue), { dead: true });
  like(t, await api.call('GET', `queues/${queue}/groups/default`), { dead: 2, blocked_keys: 0 });
  t.deepEqual(await consume(api, queue, 'default'), ['report']);
}

async function assertStarted(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  for (const [name, fields] of Object.entries({ paid: {}, vote: { id: 'ada' } })) {
    const signal = (value: string): Promise<unknown> =>
      api.call('POST', `queues/${queue}/messages/${idOf(queue, 'order')}/signals/${name}`, { value, ...fields });
    like(t, await signal('17'), { duplicate: true });
    await t.throwsAsync(signal('18'), { code: 'signal_conflict' });
  }
  like(t, (await receiveOne(api, queue)).steps, [{ started: [{ name: 'charge', version: WORKER_VERSION }] }]);
}

/** The replay spawns the second child alone, so its index differs. */
async function assertChildKeepsKeys(t: ExecutionContext, api: Api, queue: string, { contents }: Opened): Promise<void> {
  const children = `${queue}-children`;
  await api.call('POST', `queues/${queue}/groups/default/replay`, { since: new Date(WRITTEN_AT_MS).toISOString() });
  await spawnByContent(api, queue, ['second']);
  t.deepEqual(keysOf(await receiveOne(api, children)), contents.keys?.[children]);
}

/** The first request of a wait decides whether it must succeed. */
async function assertJoinFails(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  t.deepEqual(await consume(api, `${queue}-children`, 'default'), ['second']);
  const wait = { receipt: (await receiveOne(api, queue)).receipt, ...JOIN, must_succeed: false };
  const { value } = await api.call<{ value: string }>('POST', `queues/${queue}/suspend`, wait);
  like(t, JSON.parse(value), { acknowledged: 1, failed: 1, failure: 'refused' });
}

async function assertAbortIsLate(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const path = `queues/${queue}/messages/${idOf(queue, 'parent')}/status`;
  const status = (): Promise<{ state: string; reason?: string }> => api.call('GET', path);
  like(t, await status(), { state: 'delayed' });
  t.deepEqual(await consume(api, `${queue}-children`, 'default'), ['parcel']);
  await assertEventually(t, async () => (await status()).state, 'dead');
  t.regex((await status()).reason ?? '', /abort came too late/);
}

async function assertLastMark(t: ExecutionContext, api: Api): Promise<void> {
  const { backup } = await api.call<{ backup: { last_mark_at: string } | null }>('GET', 'cluster');
  t.regex(backup?.last_mark_at ?? '', /^2026-01-01T00:/);
}

/** Tries the dedup ids, deadlines, outputs, purges, retries, started steps, signals, children and the last mark. */
export async function assertLevel9(t: ExecutionContext, opened: Opened): Promise<void> {
  const { api, idOf } = opened;
  const check = async (place: string): Promise<void> => {
    await assertOnceIds(t, api, `${place}-once`, idOf);
    await assertDeadlines(t, api, `${place}-deadlines-due`);
    await assertOutput(t, api, `${place}-output`, idOf);
    await assertLastPurgeReversed(t, api, `${place}-purges`, idOf);
    await assertRetries(t, api, `${place}-retries`);
    await assertStarted(t, api, `${place}-started`, idOf);
    await assertChildKeepsKeys(t, api, `${place}-siblings`, opened);
    await assertJoinFails(t, api, `${place}-join`);
    await assertAbortIsLate(t, api, `${place}-deferred`, idOf);
  };
  await Promise.all(PLACES.map(check));
  await assertLastMark(t, api);
}

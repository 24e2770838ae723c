/** Checks that the states of `level_5_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import * as sdk from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { type IdOf, PATIENT } from './check_level_4.js';
import { consume } from './check_states.js';
import { sagas } from './level_5_states.js';
import { ADMIN_SECRET, type Api, type Contents, type FixtureCluster, PLACES } from './released_cluster.js';

const RESULTS = {
  failed: ['declined by the release', 'now'],
  retrying: 2,
  invoking: 'child of the release',
  continued: ['release', 'now'],
  voting: ['now', 'ada', 'bob', 'eve'],
  aborted: ['abort_requested', 'now'],
  late: ['none', 'now'],
  redriven: ['release', 'checkout'],
};

async function assertSagasResume(t: ExecutionContext, client: sdk.Client, place: string, idOf: IdOf): Promise<void> {
  const [queue, children] = [client.queue<string>(`${place}-sagas`), client.queue<string>(`${place}-invoked`)];
  // The workflow remembers the id of Ada's first vote.
  for (const id of ['ada', 'eve']) await queue.signal(idOf(queue.name, 'voting'), 'vote', id, { id });
  for (const name of ['failed', 'continued', 'voting', 'aborted', 'late'])
    await queue.signal(idOf(queue.name, name), 'go', 'now');
  await queue.reschedule(idOf(queue.name, 'retrying'), { delayMs: 0 });
  const handlers = sagas(sdk, children, 'checkout');
  queue.work(({ body, step }) => handlers[body]?.(step), { onAbort: 'throw' });
  children.work(({ body }) => `child of the ${body}`);
  for (const [name, result] of Object.entries(RESULTS))
    t.deepEqual(await queue.result(idOf(queue.name, name), PATIENT), result, name);
}

async function assertIdsLast(t: ExecutionContext, queue: sdk.Queue<string>, idOf: IdOf): Promise<void> {
  t.is(await queue.result({ dedupId: 'paid' }, PATIENT), 'charge 17');
  await queue.cancel(idOf(queue.name, 'later'));
  const sent = await queue.send('again', { dedupId: 'export', dedupMode: 'pending' });
  like(t, sent, { id: idOf(queue.name, 'earlier'), duplicate: true });
}

async function assertRefund(t: ExecutionContext, api: Api, queue: sdk.Queue<string>, receipt = ''): Promise<void> {
  await api.call('POST', `queues/${queue.name}/release`, { receipts: [receipt], unstarted: true });
  const messages = await queue.receive({ max: 10, waitMs: 30_000 });
  t.is(messages.find(({ body }) => body === 'expired')?.attempt, 1);
}

async function assertPurgeHolds(t: ExecutionContext, api: Api, queue: sdk.Queue<string>, idOf: IdOf): Promise<void> {
  await queue.reschedule(idOf(queue.name, 'delayed'), { delayMs: 0 });
  t.deepEqual(await consume(api, queue.name, 'default'), ['"delayed"']);
  await queue.send('new');
  t.deepEqual(await consume(api, queue.name, 'audit'), ['"new"']);
}

/** Resumes the workflows with this checkout's SDK, and tries the dedup ids, the expired lease and the purge. */
export async function assertLevel5(
  t: ExecutionContext,
  { api, cluster }: FixtureCluster,
  contents: Contents,
  is_restored: boolean,
): Promise<void> {
  const idOf: IdOf = (queue, body) => contents.ids?.[`${queue} ${body}`] ?? '';
  const client = await sdk.connect(cluster.urls, { apiKey: ADMIN_SECRET, ...PATIENT });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  const check = async (place: string): Promise<void> => {
    const lasting = client.queue<string>(`${place}-lasting`);
    await assertSagasResume(t, client, place, idOf);
    await assertIdsLast(t, lasting, idOf);
    // A restore ends every lease.
    if (!is_restored) await assertRefund(t, api, lasting, contents.receipts[lasting.name]);
    await assertPurgeHolds(t, api, client.queue(`${place}-purged`), idOf);
  };
  await Promise.all(PLACES.map(check));
}

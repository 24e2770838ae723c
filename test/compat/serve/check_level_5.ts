/** Checks that the states of `level_5_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import type { Message, Queue } from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { type IdOf, type Opened, PATIENT } from './check_level_4.js';
import { consume } from './check_states.js';
import { CATCHES_ABORTS, sagas } from './level_5_states.js';
import { type Api, PLACES } from './released_cluster.js';

const RESULTS = {
  failed: ['declined by the release', 'now'],
  retrying: 2,
  invoking: 'child of the release',
  continued: ['release', 'now'],
  voting: ['now', 'ada', 'bob', 'eve'],
  late: ['none', 'now'],
  redriven: ['release', 'checkout'],
};

/** Only a worker of the previous release can finish the workflow that has caught its abort. */
async function assertSagasResume(
  t: ExecutionContext,
  { sdk, client, idOf, previous_client }: Opened,
  place: string,
): Promise<void> {
  const [queue, children] = [client.queue<string>(`${place}-sagas`), client.queue<string>(`${place}-invoked`)];
  // The workflow remembers the id of Ada's first vote.
  for (const id of ['ada', 'eve']) await queue.signal(idOf(queue.name, 'voting'), 'vote', id, { id });
  for (const name of ['failed', 'continued', 'voting', 'late']) await queue.signal(idOf(queue.name, name), 'go', 'now');
  // Only the releases up to 0.8.0 have written this workflow.
  const aborted = idOf(queue.name, 'aborted');
  if (aborted !== '') await queue.signal(aborted, 'go', 'now');
  await queue.reschedule(idOf(queue.name, 'retrying'), { delayMs: 0 });
  const handlers = sagas(sdk, children, 'checkout');
  const handle = ({ body, step }: Message<string>) => handlers[body]?.(step);
  const is_previous = client === previous_client;
  const worker = queue.work(handle, is_previous ? CATCHES_ABORTS : { onError: () => undefined });
  children.work(({ body }) => `child of the ${body}`);
  for (const [name, result] of Object.entries(RESULTS))
    t.deepEqual(await queue.result(idOf(queue.name, name), PATIENT), result, name);

  if (aborted === '') return;
  if (!is_previous) {
    await t.throwsAsync(queue.result(aborted, PATIENT), { message: /a worker of release 0\.8\.0 must finish it/ });
    if (previous_client === undefined) return;
    await worker.close();
    previous_client.queue<string>(queue.name).work(handle, CATCHES_ABORTS);
    await queue.redriveDeadLetters({ ids: [aborted] });
  }
  t.deepEqual(await queue.result(aborted, PATIENT), ['abort_requested', 'now']);
}

async function assertIdsLast(t: ExecutionContext, queue: Queue<string>, idOf: IdOf): Promise<void> {
  t.is(await queue.result({ dedupId: 'paid' }, PATIENT), 'charge 17');
  await queue.cancel(idOf(queue.name, 'later'));
  const sent = await queue.send('again', { dedupId: 'export', dedupMode: 'pending' });
  like(t, sent, { id: idOf(queue.name, 'earlier'), duplicate: true });
}

async function assertRefund(t: ExecutionContext, api: Api, queue: Queue<string>, receipt = ''): Promise<void> {
  await api.call('POST', `queues/${queue.name}/release`, { receipts: [receipt], unstarted: true });
  const messages = await queue.receive({ max: 10, waitMs: 30_000 });
  t.is(messages.find(({ body }) => body === 'expired')?.attempt, 1);
}

async function assertPurgeHolds(t: ExecutionContext, api: Api, queue: Queue<string>, idOf: IdOf): Promise<void> {
  await queue.reschedule(idOf(queue.name, 'delayed'), { delayMs: 0 });
  t.deepEqual(await consume(api, queue.name, 'default'), ['"delayed"']);
  await queue.send('new');
  t.deepEqual(await consume(api, queue.name, 'audit'), ['"new"']);
}

/** Resumes the workflows, and tries the dedup ids, the expired lease and the purge. */
export async function assertLevel5(t: ExecutionContext, opened: Opened): Promise<void> {
  const { api, client, contents, idOf, is_restored } = opened;
  const check = async (place: string): Promise<void> => {
    const lasting = client.queue<string>(`${place}-lasting`);
    await assertSagasResume(t, opened, place);
    await assertIdsLast(t, lasting, idOf);
    // A restore ends every lease.
    if (!is_restored) await assertRefund(t, api, lasting, contents.receipts[lasting.name]);
    await assertPurgeHolds(t, api, client.queue(`${place}-purged`), idOf);
  };
  await Promise.all(PLACES.map(check));
}

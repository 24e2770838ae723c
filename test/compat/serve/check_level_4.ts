/** Checks that the states of `level_4_states.ts` take effect. */
import type { ExecutionContext } from 'ava';
import { type Client, connect, type Message } from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { UNIQUE } from './level_4_states.js';
import { ADMIN_SECRET, type Api, type Contents, type FixtureCluster, PLACES } from './released_cluster.js';

/** The options of a call that may wait as long as its test. */
export const PATIENT = { timeoutMs: TEST_TIMEOUT_MS };

/** Finds the id of a message by its queue and body. */
export type IdOf = (queue: string, body: string) => string;

/** The handler of the recorded workflows. Its result shows which values came from their journals. */
function resume(client: Client, parts: string): (message: Message<string>) => Promise<unknown[]> {
  return async ({ body, step }) => {
    const charge = await step.run('charge', () => 'charged again');
    if (body === 'waiting') return [charge, await step.waitFor('approved'), await step.waitFor('early')];
    if (body === 'sleeping') {
      await step.sleep('cool-off', 86_400_000);
      return [charge];
    }
    await step.spawn('parts', client.queue<string>(parts), [{ body: 'tea' }, { body: 'piano' }]);
    const results: unknown[] = [charge];
    for await (const { result } of (await step.join('shipped')).children()) results.push(result);
    return results;
  };
}

async function assertWorkflowsResume(t: ExecutionContext, client: Client, place: string, idOf: IdOf): Promise<void> {
  const [flows, moved] = [client.queue<string>(`${place}-flows`), client.queue<string>(`${place}-moved`)];
  for (const queue of [flows, moved]) {
    queue.work(resume(client, `${place}-parts`));
    const id = idOf(queue.name, 'waiting');
    await queue.signal(id, 'approved', 'yes');
    t.deepEqual(await queue.result(id, PATIENT), [17, 'yes', 'unread'], queue.name);
  }
  await flows.reschedule(idOf(flows.name, 'sleeping'), { delayMs: 0 });
  t.deepEqual(await flows.result(idOf(flows.name, 'sleeping'), PATIENT), [17]);
  client.queue<string>(`${place}-parts`).work(({ body }) => `${body} follows`);
  t.deepEqual(await flows.result(idOf(flows.name, 'parent'), PATIENT), [17, 'tea is shipped', 'piano follows']);
}

async function assertUniqueIdsHold(t: ExecutionContext, api: Api, queue: string, idOf: IdOf): Promise<void> {
  const send = (fields: object): Promise<{ results: { id: string }[] }> =>
    api.call('POST', `queues/${queue}/messages`, { messages: [{ body: '"again"', ...fields }] });
  like(t, await send(UNIQUE.pending), { results: [{ id: idOf(queue, 'export'), duplicate: true }] });
  const [third] = (await send(UNIQUE.replace)).results;
  like(t, await api.call('GET', `queues/${queue}/messages/${idOf(queue, 'second draft')}`), {
    groups: [{ outcome: 'replaced', replaced_by: third?.id }],
  });
}

/** Fails the message with its own `retry` and the aborted one in flight. A restore has ended that lease already. */
async function assertNoRetries(t: ExecutionContext, api: Api, queue: string, idOf: IdOf, held = ''): Promise<void> {
  const receipts = [held, ...(await api.receive(queue, 'default')).map(({ receipt }) => receipt)];
  await api.call('POST', `queues/${queue}/nack`, { receipts });
  const statusOf = async (body: string): Promise<Record<string, unknown> | undefined> =>
    (await api.call<{ groups: Record<string, unknown>[] }>('GET', `queues/${queue}/messages/${idOf(queue, body)}`))
      .groups[0];
  like(t, await statusOf('fragile'), { state: 'dead', attempts: 1 });
  await assertEventually(t, async () => (await statusOf('running'))?.['outcome'], 'aborted');
}

/** Resumes the workflows with this checkout's SDK, and tries the unique ids, aborts, retries and `concurrency`. */
export async function assertLevel4(t: ExecutionContext, fixture: FixtureCluster, contents: Contents): Promise<void> {
  const { api, cluster } = fixture;
  const idOf: IdOf = (queue, body) => contents.ids?.[`${queue} ${body}`] ?? '';
  const client = await connect(cluster.urls, { apiKey: ADMIN_SECRET, ...PATIENT });
  t.teardown(() => client.close({ timeoutMs: 1 }));
  const check = async (place: string): Promise<void> => {
    const control = `${place}-control`;
    await assertWorkflowsResume(t, client, place, idOf);
    await assertUniqueIdsHold(t, api, control, idOf);
    await assertNoRetries(t, api, control, idOf, contents.receipts[control]);
    t.is((await api.receive(`${place}-limited`, 'default')).length, 2, 'concurrency holds the third message back');
  };
  await Promise.all(PLACES.map(check));
}

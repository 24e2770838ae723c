/** Checks that the states of `level_4_states.ts` take effect. */

import { createHash } from 'node:crypto';
import type { ExecutionContext } from 'ava';
import type * as Sdk from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { UNIQUE } from './level_4_states.js';
import { type Api, type Contents, PLACES } from './released_cluster.js';

/** The options of a call that may wait as long as its test. */
export const PATIENT = { timeoutMs: TEST_TIMEOUT_MS };

/** Finds the id of a message by its queue and body. */
export type IdOf = (queue: string, body: string) => string;

/** Two stores that run on the data of a release, and the SDK whose workers continue its workflows. */
export interface Opened {
  readonly api: Api;
  readonly urls: string[];
  readonly contents: Contents;
  readonly idOf: IdOf;
  /** The highest feature level of the release. */
  readonly level: number;
  /** Whether the data comes from the backup. */
  readonly is_restored: boolean;
  readonly sdk: typeof Sdk;
  readonly client: Sdk.Client;
  /** A client of the previous release, if the test has built that. It may be the same as `client`. */
  readonly previous_client: Sdk.Client | undefined;
}

/** At level 9, all queues have stable keys, so a restored cluster reports that the lost one may have finished the work. */
export function outcomeOfAbort({ is_restored, level }: Opened): string {
  return is_restored && level >= 9 ? 'dead_lettered' : 'aborted';
}

/** The key that every release has given to a step of a message without a stable key, in the group `default`. */
export function plainStepKey(id: string, step: string): string {
  return createHash('sha256').update(`${id}\ndefault\n${step}`).digest('hex').slice(0, 32);
}

/** The handler of the recorded workflows. Its result shows which values came from their journals. */
function resume(client: Sdk.Client, parts: string): (message: Sdk.Message<string>) => Promise<unknown[]> {
  return async ({ body, step }) => {
    const charge = await step.run('charge', () => 'charged again');
    if (body === 'waiting') return [charge, await step.waitFor('approved'), await step.waitFor('early')];
    if (body === 'sleeping') {
      await step.sleep('cool-off', 86_400_000);
      return [charge, await step.run('ship', ({ idempotencyKey }) => idempotencyKey)];
    }
    await step.spawn('parts', client.queue<string>(parts), [{ body: 'tea' }, { body: 'piano' }]);
    const results: unknown[] = [charge];
    for await (const { result } of (await step.join('shipped')).children()) results.push(result);
    return results;
  };
}

async function assertWorkflowsResume(
  t: ExecutionContext,
  client: Sdk.Client,
  place: string,
  idOf: IdOf,
): Promise<void> {
  const [flows, moved] = [client.queue<string>(`${place}-flows`), client.queue<string>(`${place}-moved`)];
  for (const queue of [flows, moved]) {
    queue.work(resume(client, `${place}-parts`));
    const id = idOf(queue.name, 'waiting');
    await queue.signal(id, 'approved', 'yes');
    t.deepEqual(await queue.result(id, PATIENT), [17, 'yes', 'unread'], queue.name);
  }
  const sleeping = idOf(flows.name, 'sleeping');
  await flows.reschedule(sleeping, { delayMs: 0 });
  t.deepEqual(await flows.result(sleeping, PATIENT), [17, plainStepKey(sleeping, 'ship')]);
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
async function assertNoRetries(t: ExecutionContext, queue: string, opened: Opened): Promise<void> {
  const { api, idOf, contents } = opened;
  const held = contents.receipts[queue] ?? '';
  const receipts = [held, ...(await api.receive(queue, 'default')).map(({ receipt }) => receipt)];
  await api.call('POST', `queues/${queue}/nack`, { receipts });
  const statusOf = async (body: string): Promise<Record<string, unknown> | undefined> =>
    (await api.call<{ groups: Record<string, unknown>[] }>('GET', `queues/${queue}/messages/${idOf(queue, body)}`))
      .groups[0];
  like(t, await statusOf('fragile'), { state: 'dead', attempts: 1 });
  await assertEventually(t, async () => (await statusOf('running'))?.['outcome'], outcomeOfAbort(opened));
}

/** Resumes the workflows, and tries the unique ids, aborts, retries and `concurrency`. */
export async function assertLevel4(t: ExecutionContext, opened: Opened): Promise<void> {
  const { api, client, idOf } = opened;
  const check = async (place: string): Promise<void> => {
    const control = `${place}-control`;
    await assertWorkflowsResume(t, client, place, idOf);
    await assertUniqueIdsHold(t, api, control, idOf);
    await assertNoRetries(t, control, opened);
    t.is((await api.receive(`${place}-limited`, 'default')).length, 2, 'concurrency holds the third message back');
  };
  await Promise.all(PLACES.map(check));
}

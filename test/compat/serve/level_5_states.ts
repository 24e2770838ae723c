/** Writes the states that feature level 5 adds. The release's own SDK writes those of workflows. */
import type * as Sdk from '../../../src/ts/client.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { ackWithResult, create, ids, receiveOne, sendNamed } from './level_4_states.js';
import { ADMIN_SECRET, type Api, type FixtureCluster } from './released_cluster.js';
import { receipts, send, settle, YEAR_MS } from './write_states.js';

const BACKOFF_MS = 12 * 3_600_000;

/** The option with which the workers of releases up to 0.8.0 get an abort as the failure of a step. */
export const CATCHES_ABORTS: object = { onAbort: 'throw' };

/** The handlers of the recorded workflows, by body. Each value names the `author` whose action has produced it. */
export function sagas(
  { NonRetryableError }: typeof Sdk,
  children: Sdk.Queue<string>,
  author: 'release' | 'checkout',
): Record<string, (step: Sdk.Step) => Promise<unknown>> {
  const decline = (): never => {
    throw new NonRetryableError(`declined by the ${author}`);
  };
  return {
    failed: async (step) => [
      await step.run('charge', decline).catch(({ message }) => message),
      await step.waitFor('go'),
    ],
    retrying: (step) =>
      step.run('charge', ({ attempt }) => (author === 'release' ? Promise.reject(new Error('offline')) : attempt), {
        retry: { maxAttempts: 3, backoffMinMs: BACKOFF_MS, backoffMaxMs: BACKOFF_MS },
      }),
    invoking: (step) => step.invoke('ship', children, author),
    continued: async (step) => [step.carried ?? (await step.continueAsNew(author)), await step.waitFor('go')],
    voting: async (step) => {
      const votes = [await step.waitForAny('start', ['go'])];
      for (const name of ['first', 'second', 'third']) votes.push(await step.waitForAny(name, ['vote']));
      return votes.map((vote) => vote?.value);
    },
    aborted: async (step) => [await step.waitFor('never').catch(({ code }) => code), await step.waitFor('go')],
    late: async (step) => [(await step.waitFor('offer', { timeoutMs: 1 })) ?? 'none', await step.waitFor('go')],
    redriven: async (step) => {
      const values = [await step.run('reserve', () => author), await step.run('charge', () => author)];
      return author === 'release' ? step.run('ship', decline) : values;
    },
  };
}

/** Waits until the JSON of the status of a message of `sendNamed` matches a pattern. */
export async function untilStatus(api: Api, queue: string, name: string, pattern: RegExp): Promise<void> {
  const path = `queues/${queue}/messages/${ids[`${queue} ${name}`]}`;
  await until(`"${name}" matches ${pattern}`, async () => pattern.test(JSON.stringify(await api.call('GET', path))));
}

async function writeSagas(api: Api, sdk: typeof Sdk, client: Sdk.Client, place: string, level: number): Promise<void> {
  const [queue, children] = [client.queue<string>(`${place}-sagas`), client.queue<string>(`${place}-invoked`)];
  await create(api, queue.name, 1);
  await create(api, children.name, 2);
  const handlers = sagas(sdk, children, 'release');
  // The workers of release 1.0.0 and later cannot catch an abort.
  const catches_aborts = level <= 8;
  if (!catches_aborts) delete handlers['aborted'];
  const idOf = (name: string): string => ids[`${queue.name} ${name}`] ?? '';
  for (const name of Object.keys(handlers)) await sendNamed(api, queue.name, name);
  for (const id of ['ada', 'bob']) await queue.signal(idOf('voting'), 'vote', id, { id });
  const worker = queue.work(({ body, step }) => handlers[body]?.(step), {
    onError: () => undefined,
    ...(catches_aborts && CATCHES_ABORTS),
  });
  if (catches_aborts) {
    await untilStatus(api, queue.name, 'aborted', /"never"/);
    await queue.abort(idOf('aborted'));
    await untilStatus(api, queue.name, 'aborted', /"go"/);
  }
  await untilStatus(api, queue.name, 'late', /"go"/);
  // The status keeps a late signal, although its sender may get an error.
  await queue.signal(idOf('late'), 'offer', 'too late').catch(() => undefined);
  await until('all workflows wait or have failed', async () => {
    const [group] = (await queue.info()).groups;
    return group?.dead === 1 && group.delayed === Object.keys(handlers).length - 1;
  });
  await until('the child has arrived', async () => (await children.info()).sent === 1);
  await worker.close();
  await queue.redriveDeadLetters({ all: true }, { fromStep: 'charge' });
}

/** Writes a result whose dedup id outlasts its window, two unfinished messages of one id, and an expired lease. */
async function writeLasting(api: Api, queue: string): Promise<void> {
  await create(api, queue, 2, { dedup_window_ms: 60_000 });
  await sendNamed(api, queue, 'paid', { dedup_id: 'paid' });
  await ackWithResult(api, queue, 'charge 17');
  const unique = { dedup_id: 'export', dedup_mode: 'pending' };
  await sendNamed(api, queue, 'earlier', unique);
  await settle(api, queue, 'nack', await receiveOne(api, queue), { dead: true });
  await sendNamed(api, queue, 'later', { delay_ms: YEAR_MS, ...unique });
  await sendNamed(api, queue, 'expired');
  receipts[queue] = (await receiveOne(api, queue, { lease_ms: 1_000 })).receipt;
  await untilStatus(api, queue, 'expired', /"state":"ready"/);
  await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true });
}

/** Writes a delayed message that one of two groups has purged. Without `keep_results`, groups log when messages end. */
async function writePurged(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { groups: ['default', 'audit'], keep_results: false });
  await send(api, queue, { messages: [{ body: 'first' }, { body: 'second' }] });
  for (const message of (await api.receive(queue, 'default')).reverse()) await settle(api, queue, 'ack', message);
  await sendNamed(api, queue, 'delayed', { delay_ms: YEAR_MS });
  await api.call('POST', `queues/${queue}/groups/audit/purge`);
}

/** Fills one of two partitions beyond half of `max_bytes`, which moves their shares. */
async function writeShares(api: Api, queue: string): Promise<void> {
  await create(api, queue, 1, { partitions: 2, max_bytes: 1_000 });
  const request = { messages: [{ key: 'a', body: 'x'.repeat(600) }] };
  await until('the share has moved', () => send(api, queue, request).then(Boolean, () => false), 200);
}

/** Writes the states of level 5, in queues whose names begin with `place`. `sdk` and `level` are those of the release. */
export async function writeLevel5(
  { api, cluster }: FixtureCluster,
  sdk: typeof Sdk,
  place: string,
  level: number,
): Promise<void> {
  const options = { apiKey: ADMIN_SECRET, timeoutMs: TEST_TIMEOUT_MS, logger: SILENT_LOGGER };
  const client = await sdk.connect(cluster.urls, options);
  await writeSagas(api, sdk, client, place, level).finally(() => client.close({ timeoutMs: 1 }));
  await writeLasting(api, `${place}-lasting`);
  await writePurged(api, `${place}-purged`);
  await writeShares(api, `${place}-shares`);
}

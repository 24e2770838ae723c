/** Checks the states that `write_states.ts` wrote. */
import type { ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { assertEventually } from '../../support/waiting.js';
import { Api, type FixtureCluster, PLACES, type RecordedSend, secretOf, WRITTEN_AT_MS } from './released_cluster.js';

/** Waits until store 1 has this feature level. */
export async function assertLevel(t: ExecutionContext, api: Api, level: number): Promise<void> {
  const read = async (): Promise<unknown> =>
    (await api.call<{ stores: { feature_level: number }[] }>('GET', 'cluster')).stores[0]?.feature_level;
  await assertEventually(t, read, level);
}

/** Checks the dedup ids and the API keys, and changes nothing. */
export async function assertRemembers(
  t: ExecutionContext,
  { api, cluster }: FixtureCluster,
  sends: RecordedSend[],
): Promise<void> {
  const repetitions = sends.map(async ({ queue, request, ids }) => {
    const results = ids.map((id) => ({ id, duplicate: true }));
    like(t, await api.call('POST', `queues/${queue}/messages`, request), { results });
  });
  await Promise.all(repetitions);
  for (const queue of PLACES) {
    const worker = new Api(cluster.urls, secretOf(queue));
    like(t, await worker.call('GET', `queues/${queue}/dead-letters`), { messages: [{ reason: 'card declined' }] });
    await t.throwsAsync(worker.call('GET', 'keys'), { code: 'forbidden' });
    await t.throwsAsync(new Api(cluster.urls, secretOf(`${queue}-revoked`)).call('GET', 'whoami'), {
      code: 'unauthorized',
    });
  }
}

/** Receives and acknowledges what a group can receive in one request, and returns the sorted bodies. */
export async function consume(api: Api, queue: string, group: string): Promise<unknown[]> {
  const messages = await api.receive(queue, group);
  await api.call('POST', `queues/${queue}/ack`, { receipts: messages.map(({ receipt }) => receipt) });
  return messages.map(({ body }) => body).sort();
}

/** Checks the rest of a queue once its message in flight is acknowledged. */
export async function assertDelivers(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  t.deepEqual(await consume(api, queue, 'billing'), ['blocked']);
  like(t, await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true }), { count: 1 });
  t.deepEqual(await consume(api, queue, 'billing'), ['dead']);
  const due = ['backoff', 'dead', 'history', 'in flight', 'ready', 'redriven'];
  await api.call('POST', `queues/${queue}/groups/audit/resume`);
  t.deepEqual(await consume(api, queue, 'audit'), due);
  // Every group has passed this queue's message, so only the history has it.
  const since = new Date(WRITTEN_AT_MS).toISOString();
  await api.call('POST', `queues/${queue}-source/groups/billing/replay`, { since });
  t.deepEqual(await consume(api, `${queue}-source`, 'billing'), ['forwarded']);
  t.deepEqual(await consume(api, `${queue}-failed`, 'default'), ['forwarded']);
}

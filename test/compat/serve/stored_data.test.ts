/** This checkout opens the data folders and the backup that `phxqueue serve` of release 0.2.0 wrote, and finds all. */
import { readFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/paxos/features/levels.js';
import { assertEventually } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { withoutAdditions } from '../shape.js';
import {
  Api,
  type Contents,
  FILES,
  FixtureCluster,
  OPENED_AT_MS,
  PLACES,
  secretOf,
  WRITTEN_AT_MS,
} from './released_cluster.js';

const contents: Contents = JSON.parse(readFileSync(FILES.contents, 'utf8'));

async function prepare(t: ExecutionContext, nodes: number): Promise<FixtureCluster> {
  const fixture = await FixtureCluster.create(PHXQUEUE, nodes, OPENED_AT_MS);
  t.teardown(() => fixture.cluster.close());
  return fixture;
}

async function assertLevel(t: ExecutionContext, api: Api, level: number): Promise<void> {
  const read = async (): Promise<unknown> =>
    (await api.call<{ stores: { feature_level: number }[] }>('GET', 'cluster')).stores[0]?.feature_level;
  await assertEventually(t, read, level);
}

/** Checks the listings, the dedup ids and the API keys, and changes nothing. */
async function assertWhole(t: ExecutionContext, { api, cluster }: FixtureCluster, expected: unknown): Promise<void> {
  await assertEventually(t, async () => withoutAdditions(await api.everything(), expected), expected);
  for (const { queue, request, ids } of contents.sends) {
    const results = ids.map((id) => ({ id, duplicate: true }));
    t.like(await api.call('POST', `queues/${queue}/messages`, request), { results });
  }
  for (const queue of PLACES) {
    const worker = new Api(cluster.urls, secretOf(queue));
    t.like(await worker.call('GET', `queues/${queue}/dead-letters`), { messages: [{ reason: 'card declined' }] });
    await t.throwsAsync(worker.call('GET', 'keys'), { code: 'forbidden' });
    await t.throwsAsync(new Api(cluster.urls, secretOf(`${queue}-revoked`)).call('GET', 'whoami'), {
      code: 'unauthorized',
    });
  }
}

/** Receives and acknowledges what a group can receive in one request, and returns the sorted bodies. */
async function consume(api: Api, queue: string, group: string): Promise<unknown[]> {
  const messages = await api.receive(queue, group);
  await api.call('POST', `queues/${queue}/ack`, { receipts: messages.map(({ receipt }) => receipt) });
  return messages.map(({ body }) => body).sort();
}

/** Checks the rest of a queue once its message in flight is acknowledged. */
async function assertDelivers(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  t.deepEqual(await consume(api, queue, 'billing'), ['blocked']);
  t.like(await api.call('POST', `queues/${queue}/dead-letters/redrive`, { all: true }), { count: 1 });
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

test.serial('three nodes find all data of release 0.2.0, before and after the feature level is raised', async (t) => {
  const fixture = await prepare(t, 3);
  const { api, cluster } = fixture;
  await unpack(FILES.folders, cluster.folder);
  await fixture.start();
  await assertLevel(t, api, 2);
  await assertWhole(t, fixture, contents.folders);

  await fixture.run('cluster', 'upgrade');
  await assertLevel(t, api, FEATURE_LEVEL_MAX);
  await assertWhole(t, fixture, contents.folders);
  for (const queue of PLACES) {
    t.deepEqual(await consume(api, queue, 'billing'), ['ready', 'redriven']);
    const receipts = [contents.receipts[queue]];
    t.like(await api.call('POST', `queues/${queue}/ack`, { receipts }), { results: [{ ok: true }] });
    await assertDelivers(t, api, queue);
  }
});

test.serial('a node that is restored from a backup of release 0.2.0 has all its data', async (t) => {
  const fixture = await prepare(t, 1);
  const { api } = fixture;
  await fixture.restore();
  await fixture.start();
  await assertWhole(t, fixture, contents.restored);

  await fixture.run('cluster', 'upgrade');
  await assertLevel(t, api, FEATURE_LEVEL_MAX);
  await assertWhole(t, fixture, contents.restored);
  for (const queue of PLACES) {
    const receipts = [contents.receipts[queue]];
    t.like(await api.call('POST', `queues/${queue}/ack`, { receipts }), {
      results: [{ error: { code: 'lease_lost' } }],
    });
    t.deepEqual(await consume(api, queue, 'billing'), ['in flight', 'ready', 'redriven']);
    await assertDelivers(t, api, queue);
  }
});

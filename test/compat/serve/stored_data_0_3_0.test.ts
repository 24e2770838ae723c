/** This checkout opens the data folders and the backup of two stores that release 0.3.0 wrote, and works with them. */

import { createHmac } from 'node:crypto';
import { readFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/feature_levels.js';
import { assertEventually, until } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { withoutAdditions } from '../shape.js';
import { assertDelivers, assertLevel, assertRemembers, consume } from './check_states.js';
import { type Api, type Contents, type Message, OPENED_AT_MS, PLACES } from './released_cluster.js';
import { FILES, PREFIXES, PUSH_KEY, TwoStores } from './two_stores.js';

const contents: Contents = JSON.parse(readFileSync(FILES.contents, 'utf8'));

async function prepare(t: ExecutionContext): Promise<TwoStores> {
  const stores = await TwoStores.create(PHXQUEUE, OPENED_AT_MS);
  t.teardown(stores.close);
  return stores;
}

/** Checks the listings, the dedup ids, the sources and the API keys, and changes nothing. */
async function assertWhole(t: ExecutionContext, stores: TwoStores, expected: unknown): Promise<void> {
  await assertEventually(t, async () => withoutAdditions(await stores.everything(), expected), expected);
  await assertRemembers(t, stores.fixture, contents.sends);
  const request = { messages: [{ body: 'sourced' }], source: { id: 'ledger', first_sequence: 7 } };
  for (const prefix of PREFIXES) {
    const reply = await stores.fixture.api.call('POST', `queues/${prefix}-jobs/messages`, request);
    t.like(reply, { results: [{ duplicate: true }] });
  }
}

async function assertWholeAfterUpgrade(t: ExecutionContext, stores: TwoStores, expected: unknown): Promise<void> {
  await stores.fixture.run('cluster', 'upgrade');
  await assertLevel(t, stores.fixture.api, FEATURE_LEVEL_MAX);
  await assertWhole(t, stores, expected);
}

async function assertPriorities(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  for (const body of ['high', 'report', 'sourced', 'low']) {
    const reply = await api.call<{ messages: Message[] }>('POST', `queues/${queue}/receive`, { wait_ms: 30_000 });
    t.like(reply, { messages: [{ body }] });
  }
}

async function assertSendMoves(t: ExecutionContext, api: Api, prefix: string): Promise<void> {
  await api.call('PATCH', `queues/${prefix}-full`, { max_bytes: null });
  const waiting = async (): Promise<unknown> =>
    (await api.call<{ messages: unknown }>('GET', `queues/${prefix}-acks/waiting-sends`)).messages;
  await assertEventually(t, waiting, []);
  t.deepEqual(await consume(api, `${prefix}-full`, 'default'), ['filler', 'follow-up']);
}

async function assertPushes(t: ExecutionContext, { fixture, pushed }: TwoStores, queue: string): Promise<void> {
  await fixture.api.call('POST', `queues/${queue}/groups/default/resume`);
  await until('the message is pushed', () => pushed.some(({ path }) => path === `/${queue}`));
  const request = pushed.find(({ path }) => path === `/${queue}`);
  const signed = `${request?.headers['webhook-id']}.${request?.headers['webhook-timestamp']}.pushed`;
  const signature = `v1,${createHmac('sha256', PUSH_KEY).update(signed).digest('base64')}`;
  t.like(request, { body: 'pushed', headers: { 'x-team': 'payments', 'webhook-signature': signature } });
}

/** Checks that priorities, schedules, waiting sends and push settings take effect in both stores. */
async function assertJobs(t: ExecutionContext, stores: TwoStores): Promise<void> {
  const { api } = stores.fixture;
  const check = async (prefix: string): Promise<void> => {
    await assertPriorities(t, api, `${prefix}-jobs`);
    t.deepEqual(await consume(api, `${prefix}-due`, 'default'), ['due']);
    await assertSendMoves(t, api, prefix);
    await assertPushes(t, stores, `${prefix}-push`);
  };
  await Promise.all(PREFIXES.map(check));
}

test.serial('two stores find all data of release 0.3.0, before and after cluster upgrade', async (t) => {
  const stores = await prepare(t);
  const { api, cluster } = stores.fixture;
  await unpack(FILES.folders, cluster.folder);
  await stores.start();
  await assertLevel(t, api, 3);
  await assertWhole(t, stores, contents.folders);
  await assertWholeAfterUpgrade(t, stores, contents.folders);
  for (const queue of PLACES) {
    t.deepEqual(await consume(api, queue, 'billing'), ['ready', 'redriven']);
    const receipts = [contents.receipts[queue]];
    t.like(await api.call('POST', `queues/${queue}/ack`, { receipts }), { results: [{ ok: true }] });
    await assertDelivers(t, api, queue);
  }
  await assertJobs(t, stores);
});

test.serial('two stores that are restored from a backup of release 0.3.0 have all its data', async (t) => {
  const stores = await prepare(t);
  const { api } = stores.fixture;
  await stores.restore();
  await stores.start();
  await assertWhole(t, stores, contents.restored);
  await assertWholeAfterUpgrade(t, stores, contents.restored);
  for (const queue of PLACES) {
    const reply = await api.call('POST', `queues/${queue}/ack`, { receipts: [contents.receipts[queue]] });
    t.like(reply, { results: [{ error: { code: 'lease_lost' } }] });
    t.deepEqual(await consume(api, queue, 'billing'), ['in flight', 'ready', 'redriven']);
    await assertDelivers(t, api, queue);
  }
  await assertJobs(t, stores);
});

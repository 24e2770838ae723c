/** What stored_two_stores.test.ts shares with its long cases. */
import { createHmac } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { like } from '../../support/like.js';
import { assertEventually, until } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { withoutAdditions } from '../shape.js';
import { assertLevel4 } from './check_level_4.js';
import { assertLevel5 } from './check_level_5.js';
import { assertLevel6 } from './check_level_6.js';
import { assertLevel7 } from './check_level_7.js';
import { assertLevel8 } from './check_level_8.js';
import { assertDelivers, assertLevel, assertRemembers, consume } from './check_states.js';
import { type Api, type Contents, filesOf, type Message, OPENED_AT_MS, PLACES } from './released_cluster.js';
import { PREFIXES, pushKeysOf, TwoStores } from './two_stores.js';

/** The releases with stored data, and their feature levels. */
export const RELEASES = [
  { version: '0.3.0', level: 3 },
  { version: '0.4.0', level: 4 },
  { version: '0.5.0', level: 5 },
  { version: '0.6.0', level: 6 },
  { version: '0.7.0', level: 7 },
  { version: '0.8.0', level: 8 },
];

/** Creates two stores that have not started, and closes them after the test. */
export async function prepare(t: ExecutionContext): Promise<TwoStores> {
  const stores = await TwoStores.create(PHXQUEUE, OPENED_AT_MS);
  t.teardown(stores.close);
  return stores;
}

/** Checks the listings, the dedup ids, the sources and the API keys, and changes nothing. */
export async function assertWhole(
  t: ExecutionContext,
  stores: TwoStores,
  contents: Contents,
  expected: unknown,
): Promise<void> {
  await assertEventually(t, async () => withoutAdditions(await stores.everything(contents.ids), expected), expected);
  await assertRemembers(t, stores.fixture, contents.sends);
  const request = { messages: [{ body: 'sourced' }], source: { id: 'ledger', first_sequence: 7 } };
  for (const prefix of PREFIXES) {
    const reply = await stores.fixture.api.call('POST', `queues/${prefix}-jobs/messages`, request);
    like(t, reply, { results: [{ duplicate: true }] });
  }
}

/** Raises the cluster to the highest feature level. */
export async function upgrade(t: ExecutionContext, { fixture }: TwoStores): Promise<void> {
  await fixture.run('cluster', 'upgrade');
  await assertLevel(t, fixture.api, FEATURE_LEVEL_MAX);
}

async function assertPriorities(t: ExecutionContext, api: Api, queue: string): Promise<void> {
  for (const body of ['high', 'report', 'sourced', 'low']) {
    const reply = await api.call<{ messages: Message[] }>('POST', `queues/${queue}/receive`, { wait_ms: 30_000 });
    like(t, reply, { messages: [{ body }] });
  }
}

async function assertSendMoves(t: ExecutionContext, api: Api, prefix: string): Promise<void> {
  await api.call('PATCH', `queues/${prefix}-full`, { max_bytes: null });
  const waiting = async (): Promise<unknown> =>
    (await api.call<{ messages: unknown }>('GET', `queues/${prefix}-acks/waiting-sends`)).messages;
  await assertEventually(t, waiting, []);
  t.deepEqual(await consume(api, `${prefix}-full`, 'default'), ['filler', 'follow-up']);
}

async function assertPushes(
  t: ExecutionContext,
  { fixture, pushed }: TwoStores,
  queue: string,
  level: number,
): Promise<void> {
  await fixture.api.call('POST', `queues/${queue}/groups/default/resume`);
  await until('the message is pushed', () => pushed.some(({ path }) => path === `/${queue}`));
  const request = pushed.find(({ path }) => path === `/${queue}`);
  const signed = `${request?.headers['webhook-id']}.${request?.headers['webhook-timestamp']}.pushed`;
  const signature = pushKeysOf(level)
    .map((key) => `v1,${createHmac('sha256', key).update(signed).digest('base64')}`)
    .join(' ');
  like(t, request, { body: 'pushed', headers: { 'x-team': 'payments', 'webhook-signature': signature } });
}

/** Checks that priorities, schedules, waiting sends and push settings take effect in both stores. */
async function assertJobs(t: ExecutionContext, stores: TwoStores, level: number): Promise<void> {
  const { api } = stores.fixture;
  const check = async (prefix: string): Promise<void> => {
    await assertPriorities(t, api, `${prefix}-jobs`);
    t.deepEqual(await consume(api, `${prefix}-due`, 'default'), ['due']);
    await assertSendMoves(t, api, prefix);
    await assertPushes(t, stores, `${prefix}-push`, level);
  };
  await Promise.all(PREFIXES.map(check));
}

/** Checks that every kind of state takes effect. A restore ends the leases. */
export async function assertEffects(
  t: ExecutionContext,
  stores: TwoStores,
  contents: Contents,
  level: number,
  is_restored: boolean,
): Promise<void> {
  const { api } = stores.fixture;
  for (const queue of PLACES) {
    const ready = [...(is_restored ? ['in flight'] : []), 'ready', 'redriven'];
    const ack = (): Promise<unknown> =>
      api.call('POST', `queues/${queue}/ack`, { receipts: [contents.receipts[queue]] });
    if (is_restored) like(t, await ack(), { results: [{ error: { code: 'lease_lost' } }] });
    t.deepEqual(await consume(api, queue, 'billing'), ready);
    if (!is_restored) like(t, await ack(), { results: [{ ok: true }] });
    await assertDelivers(t, api, queue);
  }
  await assertJobs(t, stores, level);
  if (level >= 4) await assertLevel4(t, stores.fixture, contents);
  if (level >= 5) await assertLevel5(t, stores.fixture, contents, is_restored);
  if (level >= 6) await assertLevel6(t, stores.fixture, contents);
  if (level >= 7) await assertLevel7(t, stores.fixture, contents);
  if (level >= 8) await assertLevel8(t, stores.fixture, contents, is_restored);
}

/** The stored files of a release, and a function that starts two stores on its folders. */
export function storedRelease({ version, level }: (typeof RELEASES)[number]) {
  const files = filesOf(version);
  const contents: Contents = JSON.parse(readFileSync(files.contents, 'utf8'));
  const openFolders = async (t: ExecutionContext): Promise<TwoStores> => {
    const stores = await prepare(t);
    await unpack(files.folders, stores.fixture.cluster.folder);
    await stores.start();
    await assertLevel(t, stores.fixture.api, level);
    await assertWhole(t, stores, contents, contents.folders);
    return stores;
  };
  return { version, level, files, contents, openFolders };
}

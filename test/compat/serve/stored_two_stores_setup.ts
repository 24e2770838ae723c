/** What stored_two_stores.test.ts shares with its long cases. */
import { createHmac } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import * as current_sdk from '../../../src/ts/client.js';
import { FEATURE_LEVEL_MIN } from '../../../src/ts/common/queue_api/feature_levels.js';
import { like } from '../../support/like.js';
import { assertEventually, until } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { fixtureFolder, levelOfRelease } from '../names/releases.js';
import { assertLevel4, type Opened, PATIENT } from './check_level_4.js';
import { assertLevel5 } from './check_level_5.js';
import { assertLevel6 } from './check_level_6.js';
import { assertLevel7 } from './check_level_7.js';
import { assertLevel8 } from './check_level_8.js';
import { assertLevel9 } from './check_level_9.js';
import { assertLevel, assertListings, assertMessages, assertRemembers, consume, upgrade } from './check_states.js';
import {
  ADMIN_SECRET,
  type Api,
  type Contents,
  type Files,
  filesIn,
  type Message,
  OPENED_AT_MS,
} from './released_cluster.js';
import { PREFIXES, pushKeysOf, TwoStores } from './two_stores.js';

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
  is_upgraded = false,
): Promise<void> {
  await assertListings(t, () => stores.everything(contents.ids), expected, is_upgraded);
  await assertRemembers(t, stores.fixture, contents.sends);
  const request = { messages: [{ body: 'sourced' }], source: { id: 'ledger', first_sequence: 7 } };
  for (const prefix of PREFIXES) {
    const reply = await stores.fixture.api.call('POST', `queues/${prefix}-jobs/messages`, request);
    like(t, reply, { results: [{ duplicate: true }] });
  }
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

interface EffectOptions {
  readonly is_restored?: boolean;
  /** The SDK whose workers continue the workflows. By default, it is this checkout's. */
  readonly sdk?: typeof current_sdk;
  /** The SDK of the previous release, which finishes the workflows that this checkout's cannot. */
  readonly previous_sdk?: typeof current_sdk;
}

/** Checks that every kind of state takes effect. */
export async function assertEffects(
  t: ExecutionContext,
  stores: TwoStores,
  { contents, level }: StoredRelease,
  { is_restored = false, sdk = current_sdk, previous_sdk }: EffectOptions = {},
): Promise<void> {
  const { api, cluster } = stores.fixture;
  await assertMessages(t, api, contents.receipts, is_restored);
  await assertJobs(t, stores, level);
  const connect = async (library: typeof current_sdk): Promise<current_sdk.Client> => {
    const connected = await library.connect(cluster.urls, { apiKey: ADMIN_SECRET, ...PATIENT });
    t.teardown(() => connected.close({ timeoutMs: 1 }));
    return connected;
  };
  const client = await connect(sdk);
  const previous_client = previous_sdk && (previous_sdk === sdk ? client : await connect(previous_sdk));
  const idOf = (queue: string, body: string): string => contents.ids?.[`${queue} ${body}`] ?? '';
  const opened: Opened = { api, urls: cluster.urls, contents, idOf, level, is_restored, sdk, client, previous_client };
  const checks = {
    4: assertLevel4,
    5: assertLevel5,
    6: assertLevel6,
    7: assertLevel7,
    8: assertLevel8,
    9: assertLevel9,
  };
  for (const [needed, check] of Object.entries(checks)) if (level >= Number(needed)) await check(t, opened);
}

/** What a release wrote with two stores. */
export interface StoredRelease {
  readonly level: number;
  readonly files: Files;
  readonly contents: Contents;
}

/** Reads the fixtures of release 0.3.0 or later. */
export function storedRelease(version: string): StoredRelease {
  const files = filesIn(fixtureFolder(version));
  return { level: levelOfRelease(version), files, contents: JSON.parse(readFileSync(files.contents, 'utf8')) };
}

/** Starts two stores on the folders of a release, and checks that they raise themselves and have all its data. */
export async function openFolders(t: ExecutionContext, { files, contents, level }: StoredRelease): Promise<TwoStores> {
  const stores = await prepare(t);
  await unpack(files.folders, stores.fixture.cluster.folder);
  await stores.start();
  await assertLevel(t, stores.fixture.api, Math.max(level, FEATURE_LEVEL_MIN));
  await assertWhole(t, stores, contents, contents.folders);
  return stores;
}

/** Checks that the folders of a release have all its data before and after `cluster upgrade`, and that it takes effect. */
export async function assertFoldersWork(t: ExecutionContext, version: string): Promise<void> {
  const release = storedRelease(version);
  const stores = await openFolders(t, release);
  await upgrade(t, stores.fixture);
  await assertWhole(t, stores, release.contents, release.contents.folders, true);
  await assertEffects(t, stores, release);
}

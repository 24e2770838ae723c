/**
 * Writes the data folders and the backup of release 0.3.0 or later into test/fixtures, with a built checkout of that
 * release: `node dist/test/compat/serve/generate_two_stores.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import type * as Sdk from '../../../src/ts/client.js';
import { until } from '../../support/waiting.js';
import { fixtureFolder, levelOfRelease, versionOf } from '../names/releases.js';
import { importEntry } from '../names/sdk.js';
import { ids, writeLevel4 } from './level_4_states.js';
import { writeLevel5 } from './level_5_states.js';
import { tickets, writeLevel6 } from './level_6_states.js';
import { HISTORY_BYTES, writeLevel7 } from './level_7_states.js';
import { keys, writeLevel8 } from './level_8_states.js';
import { writeLevel9 } from './level_9_states.js';
import { type Api, type Contents, filesIn, OPENED_AT_MS, WRITTEN_AT_MS } from './released_cluster.js';
import { PUSH_PORT, pushKeysOf, STORES, TwoStores } from './two_stores.js';
import { lease, receipts, SETTINGS, send, sends, writeAll, YEAR_MS } from './write_states.js';

const [release] = process.argv.slice(2);
assert.ok(release, 'usage: generate_two_stores.js RELEASE_FOLDER');
const version = versionOf(release);
const files = filesIn(fixtureFolder(version));
const level = levelOfRelease(version);
const known_ids = level >= 4 ? ids : undefined;
const sdk = await importEntry<typeof Sdk>(resolve(release), 'phxqueue/client');
// Failed steps record their stack traces, which must not carry this machine's folders into the fixtures.
Error.prepareStackTrace = (error, frames) =>
  [error, ...frames.map((frame) => String(frame).replace(/file:.*\/(?=dist\/)/, ''))].join('\n    at ');

/** Writes priorities, tenants, a source, and schedules that are not due when the fixtures are opened. */
async function writeJobs(api: Api, queue: string, store: number): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, stores: [store], tenant_concurrency: 5 });
  const messages = [
    { body: 'low', priority: 0, tenant: 'acme', key: 'a', dedup_id: 'same' },
    { body: 'high', priority: 9, tenant: 'globex', key: 'a', dedup_id: 'same' },
    { body: 'delayed', priority: 8, tenant: 'acme', delay_ms: YEAR_MS, dedup_id: 'delayed' },
  ];
  sends.push(await send(api, queue, { messages }));
  await send(api, queue, { messages: [{ body: 'sourced' }], source: { id: 'ledger', first_sequence: 7 } });
  const message = { body: 'report', priority: 6, tenant: 'acme', headers: { format: 'pdf' } };
  const yearly = { cron: '0 3 1 6 *', timezone: 'Europe/Paris', missed: 'all', overlap: 'skip', message };
  await api.call('PUT', `queues/${queue}/schedules/yearly`, yearly);
  await api.call('POST', `queues/${queue}/schedules/yearly/run`);
  await api.call('PUT', `queues/${queue}/schedules/paused`, { every_ms: 600_000, message });
  await api.call('POST', `queues/${queue}/schedules/paused/pause`);
}

/** Writes a schedule whose run lies between the writing and the opening of the fixtures. */
async function writeDue(api: Api, queue: string, store: number): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, stores: [store] });
  await api.call('PUT', `queues/${queue}/schedules/due`, { cron: '30 0 1 1 *', message: { body: 'due' } });
}

/** Writes an ack with a result, and with a send that waits because its target in the other store is full. */
async function writeAck(api: Api, queue: string, target: string, store: number): Promise<void> {
  await api.call('PUT', `queues/${target}`, { ...SETTINGS, stores: STORES.filter((other) => other !== store) });
  await send(api, target, { messages: [{ body: 'filler' }] });
  await api.call('PATCH', `queues/${target}`, { max_bytes: 1 });
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, stores: [store], groups: ['billing'], keep_results: true });
  const { receipt } = await lease(api, queue, 'paid');
  const follow_up = { queue: target, body: 'follow-up', key: 'a', tenant: 'acme', priority: 7 };
  const acks = [{ receipt, result: 'charge 17', send: [follow_up] }];
  assert.deepEqual(await api.call('POST', `queues/${queue}/ack`, { acks }), { results: [{ ok: true }] });
  const isRefused = async (): Promise<boolean> =>
    (await api.call<{ messages: object[] }>('GET', `queues/${queue}/waiting-sends`)).messages.some(
      (one) => 'reason' in one,
    );
  await until('the target has refused the send', isRefused);
}

async function writePush(api: Api, queue: string, store: number): Promise<void> {
  await api.call('PUT', `queues/${queue}`, { ...SETTINGS, stores: [store] });
  await api.call('POST', `queues/${queue}/groups/default/pause`);
  for (const key of pushKeysOf(level).reverse()) {
    await api.call('PUT', `queues/${queue}/groups/default/push`, {
      url: `http://127.0.0.1:${PUSH_PORT}/${queue}`,
      secret: `whsec_${key.toString('base64')}`,
      headers: { 'x-team': 'payments' },
      concurrency: 3,
      timeout_ms: 60_000,
    });
  }
  await send(api, queue, { messages: [{ body: 'pushed' }] });
}

async function writePlace({ fixture }: TwoStores, place: string): Promise<void> {
  const { api } = fixture;
  await writeAll(api, place);
  if (level >= 4) await writeLevel4(api, place);
  if (level >= 5) await writeLevel5(fixture, sdk, place, level);
  if (level >= 6) await writeLevel6(fixture, sdk, place);
  if (level >= 7) await writeLevel7(fixture, sdk, place);
  if (level >= 8) await writeLevel8(fixture, sdk, place);
  if (level >= 9) await writeLevel9(api, place);
  for (const store of STORES) {
    const prefix = `${place}-${store}`;
    await writeJobs(api, `${prefix}-jobs`, store);
    await writeDue(api, `${prefix}-due`, store);
    await writeAck(api, `${prefix}-acks`, `${prefix}-full`, store);
    await writePush(api, `${prefix}-push`, store);
  }
}

async function writeFolders(program: string): Promise<unknown> {
  const stores = await TwoStores.create(program, WRITTEN_AT_MS, ['checkpoint_signal.js']);
  const { api, cluster } = stores.fixture;
  try {
    await stores.found(level >= 7 ? [`--history-bytes=${HISTORY_BYTES}`] : []);
    await api.call('PATCH', 'cluster/stores/2', { weight: 120 });
    await writePlace(stores, 'checkpoint');
    for (const node of cluster.nodes) node.signal('SIGUSR2');
    for (const node of cluster.nodes) assert.equal(await node.logged(/^checkpoints:/), 'checkpoints: all');
    await writePlace(stores, 'log');
    await send(api, 'checkpoint-partitions', { messages: [{ key: 'account-0', body: 'after the checkpoint' }] });
    await rm(files.backup, { force: true });
    await stores.fixture.run('backup', 'create', files.backup);
    const everything = await stores.everything(known_ids);
    await stores.archive(files.folders);
    return everything;
  } finally {
    await stores.close();
  }
}

async function readRestored(program: string): Promise<unknown> {
  const stores = await TwoStores.create(program, OPENED_AT_MS);
  try {
    await stores.restore(files.backup);
    await stores.start();
    // From release 1.0.0 on, every restore holds.
    if (level >= 9) await stores.fixture.resume();
    const haveEnded = async (): Promise<boolean> =>
      !/"in_flight":[1-9]/.test(JSON.stringify(await stores.everything(known_ids)));
    await until('the leases have ended', haveEnded);
    // Each restore gets another incarnation.
    const text = JSON.stringify(await stores.everything(known_ids));
    return JSON.parse(text, (name, value) => (name === 'incarnation' ? undefined : value));
  } finally {
    await stores.close();
  }
}

const program = resolve(release, 'bin', 'phxqueue');
await mkdir(fixtureFolder(version), { recursive: true });
const contents: Contents = {
  folders: await writeFolders(program),
  restored: await readRestored(program),
  sends,
  receipts,
  ...(known_ids && { ids }),
  ...(level >= 6 && { tickets }),
  ...(level >= 8 && { keys }),
};
await writeFile(files.contents, `${JSON.stringify(contents)}\n`);

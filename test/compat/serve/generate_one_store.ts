/**
 * Writes the data folders and the backups of one store, on one node and on three, with a built checkout of release 0.2.0
 * or later: `node dist/test/compat/serve/generate_one_store.js RELEASE_FOLDER NODES`.
 */
import assert from 'node:assert/strict';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, resolve } from 'node:path';
import type * as Sdk from '../../../src/ts/client.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { pack } from '../archive.js';
import { levelOfRelease, versionOf } from '../names/releases.js';
import { importEntry } from '../names/sdk.js';
import { create, ids, sendNamed } from './level_4_states.js';
import { untilStatus } from './level_5_states.js';
import { oneStoreFiles, payment } from './one_store.js';
import {
  ADMIN_SECRET,
  type Contents,
  FixtureCluster,
  type Keys,
  OPENED_AT_MS,
  WRITTEN_AT_MS,
} from './released_cluster.js';
import { receipts, send, sends, writeAll } from './write_states.js';

const BACKOFF_MS = 12 * 3_600_000;

const [release = '', count] = process.argv.slice(2);
assert.ok(count === '1' || count === '3', 'usage: generate_one_store.js RELEASE_FOLDER 1|3');
const [version, nodes] = [versionOf(release), Number(count)];
const files = oneStoreFiles(version, nodes);
const program = resolve(release, 'bin', 'phxqueue');
const has_workflows = levelOfRelease(version) >= 4;
const keys: Record<string, Keys> = {};
// A failed step records its stack trace, which must not carry this machine's folders into the fixtures.
Error.stackTraceLimit = 0;

/** Runs a workflow with the release's SDK until it waits for its second attempt. */
async function writePayment({ api, cluster }: FixtureCluster, queue: string): Promise<void> {
  await create(api, queue, 1, { backoff_min_ms: BACKOFF_MS, backoff_max_ms: BACKOFF_MS });
  await sendNamed(api, queue, 'order');
  const sdk = await importEntry<typeof Sdk>(resolve(release), 'phxqueue/client');
  const client = await sdk.connect(cluster.urls, { apiKey: ADMIN_SECRET, timeoutMs: TEST_TIMEOUT_MS });
  const charge = (idempotency_key: string): never => {
    keys[queue] = { idempotency_key };
    throw new Error('the reply of the bank was lost');
  };
  client.queue<string>(queue).work(payment('release', charge), { onError: () => undefined });
  await untilStatus(api, queue, 'order', /"state":"delayed"/).finally(() => client.close());
}

async function writePlace(fixture: FixtureCluster, place: string): Promise<void> {
  await writeAll(fixture.api, place);
  if (has_workflows) await writePayment(fixture, `${place}-payments`);
}

async function writeFolders(): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, nodes, WRITTEN_AT_MS, ['checkpoint_signal.js']);
  const { api, cluster } = fixture;
  try {
    await fixture.start(cluster.nodes, fixture.keyFlags(ADMIN_SECRET));
    await writePlace(fixture, 'checkpoint');
    for (const node of cluster.nodes) node.signal('SIGUSR2');
    for (const node of cluster.nodes) assert.equal(await node.logged(/^checkpoints:/), 'checkpoints: all');
    await writePlace(fixture, 'log');
    await send(api, 'checkpoint-partitions', { messages: [{ key: 'account-0', body: 'after the checkpoint' }] });
    await rm(files.backup, { force: true });
    await fixture.run('backup', 'create', files.backup);
    const everything = await api.everything();
    await Promise.all(cluster.nodes.map((node) => node.stop()));
    const folders = cluster.nodes.map(({ data }) => basename(data));
    await pack(cluster.folder, folders, files.folders);
    return everything;
  } finally {
    await cluster.close();
  }
}

async function readRestored(): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, 1, OPENED_AT_MS);
  try {
    await fixture.restore(files.backup);
    await fixture.start();
    // From release 1.0.0 on, every restore holds.
    if (levelOfRelease(version) >= 9) await fixture.resume();
    const haveEnded = async (): Promise<boolean> =>
      !/"in_flight":[1-9]/.test(JSON.stringify(await fixture.api.everything()));
    await until('the leases have ended', haveEnded);
    return await fixture.api.everything();
  } finally {
    await fixture.cluster.close();
  }
}

await mkdir(dirname(files.contents), { recursive: true });
const contents: Contents = {
  folders: await writeFolders(),
  restored: await readRestored(),
  sends,
  receipts,
  ...(has_workflows && { ids, keys }),
};
await writeFile(files.contents, `${JSON.stringify(contents)}\n`);

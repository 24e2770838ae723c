/**
 * Writes two continuous backups, an encrypted backup file and the folders of a held cluster into test/fixtures, with a
 * built checkout of release 0.8.0 or later: `node dist/test/compat/serve/generate_backups.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { identityToRecipient } from 'age-encryption';
import { until } from '../../support/waiting.js';
import { pack } from '../archive.js';
import { levelOfRelease, versionOf } from '../names/releases.js';
import { create, ids, receiveOne, sendNamed } from './level_4_states.js';
import { keysOf, STABLE } from './level_8_states.js';
import { type BackupContents, backupFiles, IDENTITY_FILE, QUEUES } from './recorded_backups.js';
import { type Api, type FixtureCluster, WRITTEN_AT_MS } from './released_cluster.js';
import { TwoStores } from './two_stores.js';

const POLL_MS = 200;
/** The restore lies between the backups and the opening of the fixtures. */
const RESTORED_AT_MS = WRITTEN_AT_MS + 600_000;

const [release] = process.argv.slice(2);
assert.ok(release, 'usage: generate_backups.js RELEASE_FOLDER');
const program = resolve(release, 'bin', 'phxqueue');
const files = backupFiles(versionOf(release));
/** From feature level 9 on, a restarted follower continues the series of the last one. */
const continues_series = levelOfRelease(versionOf(release)) >= 9;
const [identity = ''] = /^AGE-SECRET-KEY-\w+/m.exec(await readFile(IDENTITY_FILE, 'utf8')) ?? [];
const encryption = `--recipient=${await identityToRecipient(identity)}`;
const keys: BackupContents['keys'] = {};

/** Writes a workflow that waits after a step with an undo, a ready message, and a schedule. */
async function writeBase(api: Api, queue: string, store: number): Promise<void> {
  await create(api, queue, store, STABLE);
  await api.call('PUT', `queues/${queue}/schedules/yearly`, { cron: '0 3 1 6 *', message: { body: 'report' } });
  await sendNamed(api, queue, 'charged');
  const order = await receiveOne(api, queue, STABLE);
  keys[queue] = keysOf(order);
  const { receipt } = order;
  await api.call('POST', `queues/${queue}/steps`, { receipt, begin: { name: 'charge', action_key: 'key' } });
  await api.call('POST', `queues/${queue}/steps`, { receipt, name: 'charge', value: '17' });
  await api.call('POST', `queues/${queue}/suspend`, { receipt, name: 'go', for: 'signal' });
  await sendNamed(api, queue, 'cancelled');
}

/** Runs both followers while `write` runs. Each must log how it has `begun`. */
async function follow(fixture: FixtureCluster, begun: string, write: () => Promise<unknown>): Promise<void> {
  const followers = [[files.plain], [files.encrypted, encryption]].map((args) =>
    fixture.launch('backup', 'follow', ...args),
  );
  try {
    for (const follower of followers) await follower.prints('the series is restorable');
    for (const { stdout } of followers) assert.ok(stdout.includes(begun), stdout);
    await write();
  } finally {
    // A follower stores a last mark when it stops.
    for (const { child } of followers) child.kill('SIGTERM');
  }
  for (const follower of followers) await follower.succeeded();
}

/** Waits until the plain destination has all changes so far, and resolves to the time of its newest mark. */
async function untilMarked(fixture: FixtureCluster): Promise<string> {
  const ends = new Set<string>();
  let polls = 0;
  const isMarked = async (): Promise<boolean> => {
    // An idle cluster gets its next mark only after a minute.
    polls += 1;
    await fixture.api.call('PATCH', `queues/${QUEUES[0]}`, { tags: { polls: String(polls) } });
    ends.add(JSON.parse(await fixture.run('backup', 'list', files.plain, '--json')).spans[0].through);
    // The mark after the present one may have begun already.
    return ends.size > 2;
  };
  await until('a later mark is stored', isMarked, POLL_MS);
  return [...ends].at(-1) ?? '';
}

/** Writes the backups, and resolves to the `earlier_at` of their contents. */
async function writeBackups(): Promise<string> {
  const stores = await TwoStores.create(program, WRITTEN_AT_MS);
  const { fixture } = stores;
  const { api } = fixture;
  let earlier_at = '';
  try {
    await stores.found([]);
    for (const [index, queue] of QUEUES.entries()) await writeBase(api, queue, index + 1);
    await api.call('PUT', 'relays/shop', { name: 'shop', state: 'sending' });
    const sendLast = async (): Promise<void> => {
      for (const queue of QUEUES) await sendNamed(api, queue, 'last');
    };
    await follow(fixture, 'taking a base', async () => {
      for (const queue of QUEUES) await sendNamed(api, queue, 'earlier');
      earlier_at = await untilMarked(fixture);
      if (!continues_series) await sendLast();
    });
    if (continues_series) await follow(fixture, 'continuing a series', sendLast);
    await fixture.run('backup', 'create', files.file, encryption);
    if (continues_series) await stores.archive(files.followed);
    return earlier_at;
  } finally {
    await stores.close();
  }
}

/** Restores the cluster, and aborts a message in store 1 that the lost cluster may have run. */
async function writeHeldFolders(): Promise<void> {
  const stores = await TwoStores.create(program, RESTORED_AT_MS);
  try {
    await stores.restore(files.plain, '--hold', '--paused');
    await stores.start();
    const [queue] = QUEUES;
    await stores.fixture.api.call('POST', `queues/${queue}/messages/${ids[`${queue} cancelled`]}/abort`, {});
    await stores.archive(files.held);
  } finally {
    await stores.close();
  }
}

await rm(files.folder, { recursive: true, force: true });
await mkdir(files.folder, { recursive: true });
const contents: BackupContents = { earlier_at: await writeBackups(), ids, keys };
await writeHeldFolders();
if (continues_series) {
  await pack(files.folder, ['plain', 'encrypted'], files.destinations);
  for (const folder of [files.plain, files.encrypted]) await rm(folder, { recursive: true });
}
await writeFile(files.contents, `${JSON.stringify(contents, null, 1)}\n`);

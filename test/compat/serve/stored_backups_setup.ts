/** What stored_backups.test.ts shares with its long cases. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { unpack } from '../archive.js';
import { receiveOne } from './level_4_states.js';
import { keysOf, STABLE } from './level_8_states.js';
import { type BackupContents, BODIES, backupFiles, IDENTITY_FILE, QUEUES } from './recorded_backups.js';
import type { Api, Message } from './released_cluster.js';
import { prepare } from './stored_two_stores_setup.js';
import type { TwoStores } from './two_stores.js';

/** The flag with which a restore reads the encrypted backups. */
export const IDENTITY = `--identity=${IDENTITY_FILE}`;

/** Reads what a release has recorded with its backups. */
export function contentsOf(version: string): BackupContents {
  return JSON.parse(readFileSync(backupFiles(version).contents, 'utf8'));
}

/** Leases the ready messages of a queue, and returns their bodies. */
export async function receiveBodies(api: Api, queue: string, wait_ms = 30_000): Promise<string[]> {
  const request = { max: 10, wait_ms, ...STABLE };
  const { messages } = await api.call<{ messages: Message[] }>('POST', `queues/${queue}/receive`, request);
  return messages.map(({ body = '' }) => JSON.parse(body));
}

/** Checks that the waiting workflow of a queue continues with its keys, its step and its undo. */
export async function assertContinues(t: ExecutionContext, api: Api, queue: string, version: string): Promise<void> {
  const { ids, keys } = contentsOf(version);
  await api.call('POST', `queues/${queue}/messages/${ids[`${queue} charged`]}/signals/go`, {});
  const order = await receiveOne(api, queue, STABLE);
  t.deepEqual(keysOf(order), keys[queue]);
  like(t, order.steps, [{ begun: ['charge'] }, { name: 'charge', value: '17' }]);
}

/** One of the backups of a release. */
type Backup = 'plain' | 'encrypted' | 'file';

/** Returns the path of a backup. One that is in an archive is unpacked beside the data folders. */
export async function pathOf({ fixture }: TwoStores, version: string, backup: Backup): Promise<string> {
  const files = backupFiles(version);
  if (existsSync(files[backup])) return files[backup];
  await unpack(files.destinations, fixture.cluster.folder);
  return join(fixture.cluster.folder, backup);
}

/** Restores both stores with some arguments, and checks that they have the messages up to the one called `newest`. */
export async function assertRestores(
  t: ExecutionContext,
  version: string,
  [backup, ...flags]: [Backup, ...string[]],
  newest: (typeof BODIES)[number],
): Promise<void> {
  const stores = await prepare(t);
  await stores.restore(await pathOf(stores, version, backup), ...flags);
  await stores.start();
  await stores.fixture.resume();
  const { api } = stores.fixture;
  for (const queue of QUEUES) {
    t.deepEqual(await receiveBodies(api, queue), BODIES.slice(1, BODIES.indexOf(newest) + 1));
    await assertContinues(t, api, queue, version);
  }
}

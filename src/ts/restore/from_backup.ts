import { stat } from 'node:fs/promises';
import type { Decrypter } from 'age-encryption';
import { readBackupFile } from '../backup/file.js';
import type { BackupGroup, Manifest } from '../backup/format.js';
import { BackupReader, type Progress, verifyBackup } from '../backup/reader.js';
import { refuse } from '../serve/options.js';
import { withoutAddedStores } from '../serve/store_changes.js';
import type { GroupState } from '../store/host/state/group_state.js';
import { checkEmpty, type GroupImage, type Summary, writeNewFolder } from './new_folder.js';
import { asOneOfSeveralStores, replicaSetOfIdentity, type Target } from './target.js';

/** The outcome of a restore. */
export interface Restored extends Summary {
  readonly manifest: Manifest;
}

/** Which part of a `phxqueue serve` cluster a restore writes. */
export interface StoreChoice {
  /** @default the only store in the backup */
  readonly store?: number | undefined;
  /**
   * Makes the store replace its predecessor in the old cluster, whose other stores still run.
   * @default the store belongs to a new cluster
   */
  readonly rejoin?: boolean | undefined;
}

/**
 * Writes one replica's data folder from a backup file. It verifies the whole file before it touches the folder. Rejects
 * with PhxError.
 */
export async function restoreBackup(
  path: string,
  given: Target & StoreChoice,
  onProgress?: (phase: 'verified' | 'restored', progress: Progress) => void,
  decrypter?: Decrypter,
): Promise<Restored> {
  await checkRereadable(path);
  await checkEmpty(given.data_dir);
  const read = (): AsyncGenerator<Uint8Array> => readBackupFile(path, decrypter);
  const { manifest } = await verifyBackup(read(), (progress) => onProgress?.('verified', progress));
  const target = targetFor(manifest, given);
  const reader = new BackupReader(read(), (progress) => onProgress?.('restored', progress));
  return { manifest, ...(await writeNewFolder(target, imagesOf(reader, target))) };
}

/** Completes a target with the store that it gets from a backup. Throws PhxError CONFIG if the two do not fit. */
export function targetFor(manifest: Manifest, given: Target & StoreChoice): Target & StoreChoice {
  const target = { ...given, ...chooseStore(manifest, given) };
  checkFits(manifest, target);
  return target;
}

/** Whether the restore of a target reads a Paxos group: its own groups, and those that may hold the catalog. */
export function isNeeded({ service, id, group }: BackupGroup, target: Target): boolean {
  return service === target.service && (id === target.id || (service === 'store' && group === 0));
}

/** Returns the ids of the stores in a backup. */
export function storesIn({ groups }: Manifest): number[] {
  return [...new Set(groups.flatMap(({ service, id }) => (service === 'store' ? id : [])))];
}

/** The reading reports any other problem with the path. */
async function checkRereadable(path: string): Promise<void> {
  const found = await stat(path).catch(() => null);
  if (found?.isFIFO() || found?.isSocket() || found?.isCharacterDevice()) {
    refuse(`${path} is a pipe or a device, but a restore reads the backup twice: save it as a regular file first`);
  }
}

function chooseStore(manifest: Manifest, target: Target & StoreChoice): Target {
  const { store, rejoin, cluster_id, node_record } = target;
  const [first] = manifest.groups;
  if (node_record === undefined || !first?.cluster.startsWith('serve/')) return target;
  const stores = storesIn(manifest);
  if (stores.length > 1 && store === undefined) {
    refuse(`the backup has the stores ${stores.join(', ')}: restore each one on nodes of its own, with --store ID`);
  }
  const store_id = store ?? target.id;
  if (rejoin) return asOneOfSeveralStores(target, { ...replicaSetOfIdentity(first), store_id, generation: cluster_id });
  if (stores.length === 1) return { ...target, id: store_id };
  return asOneOfSeveralStores(target, { cluster: cluster_id, store_id, generation: '' });
}

function leaveOldNodes({ features: { store_list } }: GroupState): void {
  store_list.list = withoutAddedStores(store_list.list);
}

function checkFits({ groups }: Manifest, { service, id, identity, node_record }: Target): void {
  const contents = [...new Set(groups.map((group) => `${group.service} ${group.id}`))].join(', ');
  if (node_record !== undefined && !groups.every(({ cluster }) => cluster.startsWith('serve/'))) {
    refuse(`the backup is of a deployment from files (${contents}): restore each server with --conf FILE`);
  }
  const count = countGroups(groups, { service, id });
  if (count === 0) refuse(`the backup has ${contents}, but not ${service} ${id}`);
  if (count !== identity.groups) {
    refuse(`${service} ${id} has ${count} Paxos groups in the backup, but ${identity.groups} in its configuration`);
  }
}

/** Yields the Paxos groups that a target needs, and closes the reader. `extend` can add later values to each. */
export async function* imagesOf(
  reader: BackupReader,
  target: Target & StoreChoice,
  extend: (image: GroupImage, entry: BackupGroup) => GroupImage = (image) => image,
): AsyncGenerator<GroupImage> {
  try {
    const { groups } = await reader.manifest();
    for (const entry of groups) {
      if (!isNeeded(entry, target)) {
        await reader.skip(entry);
        continue;
      }
      const image = extend(await imageOf(reader, entry), entry);
      if (entry.id === target.id) yield { ...image, ...(!target.rejoin && { onReplayed: leaveOldNodes }) };
      else yield { other_store: { groups: countGroups(groups, entry) }, ...image };
    }
    await reader.end();
  } finally {
    await reader.close();
  }
}

async function imageOf(reader: BackupReader, entry: BackupGroup): Promise<GroupImage> {
  const { group, first_cut, first_needed, state_bytes, retention_bytes } = entry;
  // Joining the parts afterwards would hold a large state twice.
  const bytes = Buffer.alloc(state_bytes + retention_bytes);
  let at = 0;
  for await (const part of reader.state(entry)) {
    bytes.set(part, at);
    at += part.length;
  }
  const state = bytes.subarray(0, state_bytes);
  const retention = bytes.subarray(state_bytes);
  async function* values(): AsyncGenerator<Uint8Array> {
    for await (const frame of reader.values(entry)) yield* frame;
  }
  const checkpoint = { instance: first_cut.instance, first_needed, state, retention };
  return { group, checkpoint, values: values(), additions_after: first_cut.instance };
}

function countGroups(groups: readonly BackupGroup[], { service, id }: Pick<Target, 'service' | 'id'>): number {
  return groups.filter((group) => group.service === service && group.id === id).length;
}

/** The files of the continuous and the encrypted backups that a release wrote, and of a cluster that it restored. */
import { join } from 'node:path';
import { CURRENT } from '../deployment.js';
import { fixtureFolder } from '../names/releases.js';
import type { Keys } from './released_cluster.js';

/** The secret key of the encrypted backups. It protects nothing but fixtures. */
export const IDENTITY_FILE = join(CURRENT, 'test', 'fixtures', 'series_v1', 'identity.txt');

/** The queue of the backups in each store. */
export const QUEUES = ['orders-1', 'orders-2'] as const;

/** The bodies in each queue. The bases have the first two. The others were each sent before a later mark. */
export const BODIES = ['charged', 'cancelled', 'earlier', 'last'] as const;

/** What the release answered when it wrote the backups. */
export interface BackupContents {
  /** The id of each message, by its queue and body. */
  readonly ids: Record<string, string>;
  /** The keys of each message `charged`, by its queue. */
  readonly keys: Record<string, Keys>;
  /** A time at which the plain continuous backup has every message but the last. */
  readonly earlier_at: string;
}

/**
 * The paths of the files. `held` has the data folders of a restore with `--hold` and `--paused`. From release 1.0.0 on,
 * `followed` has those of the cluster that was backed up, and the archive `destinations` replaces the folders `plain` and
 * `encrypted`, because the names of their notes are too long for a checkout on Windows.
 */
export function backupFiles(
  version: string,
): Record<'folder' | 'plain' | 'encrypted' | 'file' | 'held' | 'followed' | 'destinations' | 'contents', string> {
  const folder = join(fixtureFolder(version), 'backups');
  return {
    folder,
    plain: join(folder, 'plain'),
    encrypted: join(folder, 'encrypted'),
    file: join(folder, 'encrypted.backup'),
    held: join(folder, 'held_folders.json.gz'),
    followed: join(folder, 'followed_folders.json.gz'),
    destinations: join(folder, 'destinations.json.gz'),
    contents: join(folder, 'contents.json'),
  };
}

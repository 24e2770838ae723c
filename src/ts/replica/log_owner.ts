import { join } from 'node:path';
import { type Identity, logIdentity } from '../paxos/bootstrap/identity.js';
import { LOG_FOLDER } from './wal/log_directory.js';
import { WalFolder } from './wal/wal_folder.js';

/**
 * Resolves to whether the log in a data folder belongs to `identity`, or to null if no log is readable. The log's
 * headers have checksums, so they decide when a small file beside the log is in doubt.
 */
export async function isLogOf(data_dir: string, identity: Identity): Promise<boolean | null> {
  const log = await WalFolder.open(join(data_dir, LOG_FOLDER)).catch(() => null);
  return log === null || log.is_mixed ? null : (log.identity?.equals(logIdentity(identity)) ?? null);
}

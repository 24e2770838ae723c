/** Writes and opens backup files. */
import { randomBytes } from 'node:crypto';
import { createReadStream, existsSync } from 'node:fs';
import { open, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { fileProblem, syncFolder } from '../common/files/disk.js';
import { renamePath } from '../common/platform.js';
import { PhxError } from '../errors.js';
import { type Progress, type VerifiedBackup, verifyBackup } from './reader.js';

const OWNER_ONLY = 0o600;
const CHUNK_BYTES = 1024 * 1024;
/** The file is synced after this many bytes. A single sync at the end would stall a log on the same disk. */
const UNSYNCED_BYTES_MAX = 8 * 1024 * 1024;

/** Yields the bytes of a file. Throws PhxError CONFIG if the file cannot be read. */
export async function* readBackupFile(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(path, { highWaterMark: CHUNK_BYTES });
  } catch (cause) {
    throw new PhxError('CONFIG', `${path} cannot be read: ${fileProblem(cause)}`, { cause });
  }
}

/**
 * Verifies a backup while it writes it to a new file that only its owner can read. The file gets its name once it is
 * complete and durable. Rejects with PhxError CONFIG if the file exists or cannot be written, and otherwise like
 * `verifyBackup`.
 */
export async function saveBackup(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  onProgress?: (progress: Progress) => void,
): Promise<VerifiedBackup> {
  const checkAbsent = (): void => {
    if (existsSync(path)) throw new PhxError('CONFIG', `${path} exists, and is never overwritten: choose another name`);
  };
  const cannotWrite = (cause: unknown): never => {
    throw new PhxError('CONFIG', `${path} cannot be written: ${fileProblem(cause)}`, { cause });
  };
  checkAbsent();
  const draft = `${path}.${randomBytes(4).toString('hex')}.partial`;
  const file = await open(draft, 'wx', OWNER_ONLY).catch(cannotWrite);
  async function* written(): AsyncGenerator<Uint8Array> {
    let unsynced_bytes = 0;
    for await (const chunk of chunks) {
      await file.writeFile(chunk).catch(cannotWrite);
      unsynced_bytes += chunk.length;
      if (unsynced_bytes >= UNSYNCED_BYTES_MAX) {
        await file.datasync().catch(cannotWrite);
        unsynced_bytes = 0;
      }
      yield chunk;
    }
  }
  try {
    const backup = await verifyBackup(written(), onProgress);
    await file.sync().catch(cannotWrite);
    checkAbsent();
    await renamePath(draft, path).catch(cannotWrite);
    await syncFolder(dirname(path)).catch(cannotWrite);
    return backup;
  } finally {
    await file.close();
    await rm(draft, { force: true });
  }
}

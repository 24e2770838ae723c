import { type FileHandle, mkdir, open } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncFolderAndAncestors } from '../../common/files/disk.js';
import { PhxError } from '../../errors.js';

const NEWLINE = 0x0a;

/**
 * A failed item with the reason, and the fields needed to enqueue it again by hand. The property names are the keys in
 * the dead-letter file.
 */
export interface DeadLetter {
  readonly reason: string;
  readonly ret: number;
  readonly topic_id: number;
  readonly consumer_group_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly cursor_id: bigint;
  readonly pub_id: number;
  readonly handle_id: number;
  readonly uin: bigint;
  /** Number of retries that the item has had. */
  readonly count: number;
  readonly client_id: string;
  readonly buffer_type: number;
  readonly buffer: Uint8Array;
}

function toLine(dead_letter: DeadLetter): string {
  const { buffer, cursor_id, uin, ...plain } = dead_letter;
  return `${JSON.stringify({
    time: new Date().toISOString(),
    ...plain,
    uin: uin.toString(),
    cursor_id: cursor_id.toString(),
    buffer_base64: Buffer.from(buffer.buffer, buffer.byteOffset, buffer.byteLength).toString('base64'),
  })}\n`;
}

/**
 * A file on the consumer's disk for the dead letters that their store cannot take. Each item is one line of JSON,
 * synced before the item is acknowledged. Several processes can append to the same file.
 */
export class DeadLetterFile {
  readonly path: string;
  /**
   * The file's inode when its folder was last synced. An operator may move the file away at any time. The next append
   * then creates a new file, which is durable only once the folder is synced again.
   */
  #synced_inode: number | null = null;

  constructor(path: string) {
    this.path = path;
  }

  /** Appends and syncs the dead letters. Throws PhxError LOG_IO if they may not be durable. */
  async append(dead_letters: readonly DeadLetter[]): Promise<void> {
    const lines = dead_letters.map(toLine).join('');
    try {
      await mkdir(dirname(this.path), { recursive: true });
      const file = await open(this.path, 'a+');
      try {
        const { ino, size } = await file.stat();
        // A new file may reuse the inode of a deleted one, so an empty file also counts as new.
        if (size === 0 || ino !== this.#synced_inode) await syncFolderAndAncestors(dirname(this.path));
        this.#synced_inode = ino;
        const bytes = Buffer.from((await endsWithinLine(file)) ? `\n${lines}` : lines, 'utf8');
        // A single write with O_APPEND does not interleave with the writes of other processes.
        const { bytesWritten } = await file.write(bytes);
        if (bytesWritten !== bytes.length) throw new Error(`wrote ${bytesWritten} of ${bytes.length} bytes`);
        await file.datasync();
      } finally {
        await file.close();
      }
    } catch (cause) {
      throw new PhxError('LOG_IO', `cannot write ${dead_letters.length} dead letters to ${this.path}`, {
        retryable: true,
        cause,
      });
    }
  }
}

/** Whether the last write was torn, for example by a full disk. The next dead letter must then start a new line. */
async function endsWithinLine(file: FileHandle): Promise<boolean> {
  const { size } = await file.stat();
  if (size === 0) return false;
  const { buffer } = await file.read(Buffer.alloc(1), 0, 1, size - 1);
  return buffer[0] !== NEWLINE;
}

import { type FileHandle, mkdir, open } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncFolderAndAncestors } from '../../common/disk.js';
import { PhxError } from '../../errors.js';

const NEWLINE = 0x0a;

/** Why an item left its retry chain, with all that is needed to enqueue it again by hand. One JSON line each. */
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
  /** How often it was enqueued again. */
  readonly count: number;
  readonly client_id: string;
  readonly buffer_type: number;
  readonly buffer: Uint8Array;
}

function toLine(letter: DeadLetter): string {
  const { buffer, cursor_id, uin, ...plain } = letter;
  return `${JSON.stringify({
    time: new Date().toISOString(),
    ...plain,
    uin: uin.toString(),
    cursor_id: cursor_id.toString(),
    buffer_base64: Buffer.from(buffer.buffer, buffer.byteOffset, buffer.byteLength).toString('base64'),
  })}\n`;
}

/**
 * The file that keeps items whose retry chain is exhausted, on the consumer's own disk: one line of JSON per item,
 * synced before the item is acknowledged. Several processes may append to the same file.
 */
export class DeadLetterFile {
  readonly path: string;
  /** Inode of the file whose path was last synced. An operator may move the file away at any time. */
  #synced_inode: number | null = null;

  constructor(path: string) {
    this.path = path;
  }

  /** Appends and syncs. Throws PhxError (LOG_IO) if the letters may not be on the disk. */
  async append(letters: readonly DeadLetter[]): Promise<void> {
    const lines = letters.map(toLine).join('');
    try {
      await mkdir(dirname(this.path), { recursive: true });
      const file = await open(this.path, 'a+');
      try {
        const { ino, size } = await file.stat();
        // A new file may reuse the inode of a deleted one.
        if (size === 0 || ino !== this.#synced_inode) await syncFolderAndAncestors(dirname(this.path));
        this.#synced_inode = ino;
        const bytes = Buffer.from((await endsWithinLine(file)) ? `\n${lines}` : lines, 'utf8');
        // One write: with O_APPEND lines of different processes do not mix.
        const { bytesWritten } = await file.write(bytes);
        if (bytesWritten !== bytes.length) throw new Error(`wrote ${bytesWritten} of ${bytes.length} bytes`);
        await file.datasync();
      } finally {
        await file.close();
      }
    } catch (cause) {
      throw new PhxError('LOG_IO', `cannot keep ${letters.length} dead letters in ${this.path}`, {
        retryable: true,
        cause,
      });
    }
  }
}

/** Whether the last write was cut short, by a disk without room for example: no letter may follow on the same line. */
async function endsWithinLine(file: FileHandle): Promise<boolean> {
  const { size } = await file.stat();
  if (size === 0) return false;
  const { buffer } = await file.read(Buffer.alloc(1), 0, 1, size - 1);
  return buffer[0] !== NEWLINE;
}

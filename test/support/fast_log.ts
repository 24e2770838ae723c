/** A log for tests of the layers above it. It saves the time that a real disk needs for zeros and syncs. */
import { truncate } from 'node:fs/promises';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { LogFile } from '../../src/ts/wal/files.js';
import { NodeFiles } from '../../src/ts/wal/node_files.js';
import { openLog } from '../../src/ts/wal/open.js';
import { openPortable } from '../../src/ts/wal/portable.js';

/** The long tests and the soak use the log as it is shipped. */
const HAS_REAL_LOG = process.env['PHXQUEUE_TEST_REAL_LOG'] === '1';
const ZEROS = Buffer.alloc(2 ** 20);

/**
 * Like `openLog`, but by default the portable engine gets sparse segments and skips its syncs. The files have the
 * same contents, and only a power cut would show the difference. A real log first writes and syncs 64 MiB of zeros.
 */
export const openFastLog: typeof openLog = ({ engine, ...options }) =>
  engine === 'portable' && !HAS_REAL_LOG
    ? openPortable(options, { files: new FastFiles() })
    : openLog({ engine, ...options });

class FastFiles extends NodeFiles {
  override async open(path: string): Promise<LogFile> {
    return withoutSyncs(await super.open(path));
  }

  override async create(path: string, bytes: number): Promise<LogFile> {
    const file = withoutSyncs(await super.create(path, bytes));
    if (!path.endsWith('.seg.new')) return file;
    await truncate(path, bytes);
    let is_blank = true;
    const write: LogFile['write'] = async (buffers, position) => {
      is_blank &&= buffers.every((buffer) => ZEROS.subarray(0, buffer.length).equals(buffer));
      if (!is_blank) await file.write(buffers, position);
    };
    return { ...file, write };
  }

  override syncFolder(): Promise<void> {
    return nextTurn();
  }
}

function withoutSyncs(file: LogFile): LogFile {
  return {
    size: () => file.size(),
    read: (target, position) => file.read(target, position),
    write: (buffers, position) => file.write(buffers, position),
    sync: () => nextTurn(),
    close: () => file.close(),
  };
}

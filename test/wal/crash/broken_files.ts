/**
 * Deliberate bugs (mutants) for the crash exploration in explorer.ts. Each wraps the simulated files to imitate a bug
 * in the engine's order of calls or in the file layer. The exploration must detect every mutant, which shows that it
 * can detect real bugs. "The marks" are the log's marks file, which lists the segments and records how far the log is
 * durable. A spare is the file that is prepared to become the next segment.
 */
import { basename } from 'node:path';
import type { LogFile, LogFiles } from '../../../src/ts/wal/files.js';
import { MARKS_NAME } from '../../../src/ts/wal/format/marks.js';

/** Replacements for file operations. The other operations work normally. */
interface Overrides {
  readonly sync?: (name: string, sync: () => Promise<void>) => Promise<void>;
  readonly write?: (name: string, write: () => Promise<void>, buffers: readonly Uint8Array[]) => Promise<void>;
  readonly list?: () => void;
  readonly rename?: (from: string, to: string, rename: () => Promise<void>) => Promise<void>;
  readonly syncFolder?: (syncFolder: () => Promise<void>) => Promise<void>;
}

/** A deliberately faulty file layer. */
export interface BrokenFiles {
  readonly name: string;
  /** Whether the fault applies to the workload before the crash, or to the recovery after it. */
  readonly when: 'before' | 'after';
  readonly wrap: (files: LogFiles) => LogFiles;
}

function withOverrides(files: LogFiles, overrides: Overrides): LogFiles {
  /** The current name of each open file, which follows renames. */
  const handles = new Set<{ name: string }>();
  const wrapFile = (name: string, file: LogFile): LogFile => {
    const handle = { name };
    handles.add(handle);
    return {
      size: () => file.size(),
      read: (target, position) => file.read(target, position),
      close: () => file.close(),
      write: (buffers, position) => {
        const write = (): Promise<void> => file.write(buffers, position);
        return overrides.write?.(handle.name, write, buffers) ?? write();
      },
      sync: () => overrides.sync?.(handle.name, () => file.sync()) ?? file.sync(),
    };
  };
  return {
    makeFolder: (folder) => files.makeFolder(folder),
    lockFolder: (folder) => files.lockFolder(folder),
    list: (folder) => {
      overrides.list?.();
      return files.list(folder);
    },
    open: async (path) => wrapFile(basename(path), await files.open(path)),
    create: async (path, bytes) => wrapFile(basename(path), await files.create(path, bytes)),
    rename: async (from, to) => {
      const rename = (): Promise<void> => files.rename(from, to);
      await (overrides.rename?.(basename(from), basename(to), rename) ?? rename());
      for (const handle of handles) if (handle.name === basename(from)) handle.name = basename(to);
    },
    unlink: (path) => files.unlink(path),
    syncFolder: (folder) => overrides.syncFolder?.(() => files.syncFolder(folder)) ?? files.syncFolder(folder),
  };
}

async function noop(): Promise<void> {}

/** Delays writes to the marks until after the next folder sync. */
function marksAfterRemoval(files: LogFiles): LogFiles {
  let held: (() => Promise<void>)[] = [];
  const hold = (name: string, call: () => Promise<void>): Promise<void> => {
    if (name !== MARKS_NAME) return call();
    held.push(call);
    return noop();
  };
  return withOverrides(files, {
    write: hold,
    sync: hold,
    syncFolder: async (syncFolder) => {
      await syncFolder();
      const calls = held;
      held = [];
      for (const call of calls) await call();
    },
  });
}

function spareTakenWithoutSync(files: LogFiles): LogFiles {
  let spare_renamed = false;
  return withOverrides(files, {
    rename: async (from, to, rename) => {
      await rename();
      spare_renamed = from.endsWith('.seg.new') && to.endsWith('.seg');
    },
    syncFolder: (syncFolder) => {
      const skip = spare_renamed;
      spare_renamed = false;
      return skip ? noop() : syncFolder();
    },
  });
}

const isSegment = (name: string): boolean => name.endsWith('.seg');

const isZero = (buffers: readonly Uint8Array[]): boolean => buffers.every((bytes) => bytes.every((byte) => byte === 0));

/** Skips segment syncs until recovery has written its final marks. */
function recoveryWithoutSync(files: LogFiles): LogFiles {
  let marks_syncs_left = 0;
  return withOverrides(files, {
    list: () => {
      marks_syncs_left = 2;
    },
    sync: (name, sync) => {
      if (name === MARKS_NAME) marks_syncs_left--;
      return marks_syncs_left > 0 && isSegment(name) ? noop() : sync();
    },
  });
}

/** All mutants. */
export const BROKEN_FILES: readonly BrokenFiles[] = [
  { name: 'a sync that does nothing', when: 'before', wrap: (files) => withOverrides(files, { sync: noop }) },
  {
    name: 'a folder sync that does nothing',
    when: 'before',
    wrap: (files) => withOverrides(files, { syncFolder: noop }),
  },
  {
    name: 'done is called before the sync returns',
    when: 'before',
    wrap: (files) =>
      withOverrides(files, {
        sync: async (name, sync) => {
          const synced = sync();
          if (!isSegment(name)) await synced;
        },
      }),
  },
  { name: 'marks are written after the removal of segments', when: 'before', wrap: marksAfterRemoval },
  { name: 'a spare is taken without a sync of the folder', when: 'before', wrap: spareTakenWithoutSync },
  {
    name: 'a spare is not synced before it is taken',
    when: 'before',
    wrap: (files) => withOverrides(files, { sync: (name, sync) => (name.endsWith('.seg.new') ? noop() : sync()) }),
  },
  {
    name: 'marks are not synced',
    when: 'before',
    wrap: (files) => withOverrides(files, { sync: (name, sync) => (name === MARKS_NAME ? noop() : sync()) }),
  },
  { name: 'recovered records are not synced', when: 'before', wrap: recoveryWithoutSync },
  {
    name: 'a torn tail is not wiped',
    when: 'after',
    wrap: (files) =>
      withOverrides(files, {
        write: (name, write, buffers) => (isSegment(name) && isZero(buffers) ? noop() : write()),
      }),
  },
];

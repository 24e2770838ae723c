import type { Stats } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { systemCode } from '../../common/files/disk.js';
import { PhxError } from '../../errors.js';
import { isLockName } from '../../wal/folder_lock.js';
import { segmentName } from '../../wal/format/format.js';
import { MARKS_NAME } from '../../wal/format/marks.js';
import { listSegments } from '../../wal/format/segment_list.js';
import { openToRead } from '../../wal/node_files.js';
import { readMarksFile } from './wal_folder.js';

/**
 * Checks that the files of an open log are still in their folder. Writes and syncs keep succeeding on a file that has
 * been deleted, replaced or unmounted, but the next start would not find them.
 */
export class LogPresence {
  readonly #folder: string;
  /** The engine keeps the marks file and the newest segment open, so no other file can get their inode numbers. */
  #marks: Stats | undefined;
  #newest: { readonly name: string; readonly file: Stats } | undefined;
  #locks: readonly string[] = [];
  /** The times of the folder and the marks file at the last comparison, and whether two in a row have seen them. */
  #times = '';
  #is_quiet = false;
  #is_checking = false;

  constructor(folder: string) {
    this.#folder = folder;
  }

  /**
   * Rejects with PhxError LOG_IO if a file is missing, or is not the one that the first call found. It costs an idle log
   * two system calls.
   */
  async check(): Promise<void> {
    if (this.#is_checking) return;
    this.#is_checking = true;
    try {
      await this.#compare();
    } catch (error) {
      const code = systemCode(error);
      if (error instanceof PhxError || !code) throw error;
      // Other errors, such as a lack of file descriptors, say nothing about the files.
      if (code === 'ENOENT' || code === 'ENOTDIR') throw this.#lost(MARKS_NAME);
    } finally {
      this.#is_checking = false;
    }
  }

  async #compare(): Promise<void> {
    // On a network file system, `stat` can wait for the file's pending writes, so it must not block the event loop.
    const [marks, folder] = await Promise.all([stat(join(this.#folder, MARKS_NAME)), stat(this.#folder)]);
    this.#marks ??= marks;
    if (!isSameFile(marks, this.#marks)) throw this.#lost(MARKS_NAME);
    const times = `${folder.ctimeMs} ${marks.ctimeMs}`;
    if (times === this.#times && this.#is_quiet) return;
    await this.#compareFiles();
    // File times are coarse, so a change just after a comparison can leave them as they were.
    [this.#times, this.#is_quiet] = [times, times === this.#times];
  }

  async #compareFiles(): Promise<void> {
    const readMarks = async () => (await readMarksFile(openToRead, join(this.#folder, MARKS_NAME)))?.newest ?? null;
    const marks = await readMarks();
    const names = await readdir(this.#folder);
    const { ids, missing } = listSegments(names, marks);
    for (const id of missing) {
      const name = segmentName(id);
      // The engine drops a segment from the marks before it removes the file.
      if ((await this.#isGone(name)) && (await readMarks())?.segments.includes(id)) throw this.#lost(name);
    }
    await this.#compareLocks(names);
    const newest = ids.at(-1);
    if (newest !== undefined) await this.#compareNewest(segmentName(newest));
  }

  async #compareLocks(names: readonly string[]): Promise<void> {
    if (this.#locks.length === 0) this.#locks = names.filter(isLockName);
    if (this.#locks.length === 0) return;
    for (const name of this.#locks) if (names.includes(name) || !(await this.#isGone(name))) return;
    const problem = `the lock is gone from ${this.#folder}, so a second process could open the log`;
    throw new PhxError('LOG_IO', `${problem}: find out what has removed it, and start this server again`);
  }

  /** Some file systems omit an existing file from a listing while other files are renamed or removed. */
  #isGone(name: string): Promise<boolean> {
    return stat(join(this.#folder, name)).then(
      () => false,
      (error: unknown) => (systemCode(error) === 'ENOENT' ? true : Promise.reject(error)),
    );
  }

  async #compareNewest(name: string): Promise<void> {
    // The engine may have removed the segment since the listing. If not, the next comparison reports it.
    const file = await stat(join(this.#folder, name)).catch(() => null);
    if (file === null) return;
    if (name === this.#newest?.name && !isSameFile(file, this.#newest.file)) throw this.#lost(name);
    this.#newest = { name, file };
  }

  #lost(name: string): PhxError {
    const problem = `the log in ${this.#folder} was deleted, replaced or unmounted while it was in use (${name} is gone)`;
    return new PhxError('LOG_IO', `${problem}: see "A node has lost its disk" in docs/operations/recovery.md`);
  }
}

function isSameFile(one: Stats, other: Stats): boolean {
  return one.dev === other.dev && one.ino === other.ino;
}

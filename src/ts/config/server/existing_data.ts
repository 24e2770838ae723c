/**
 * Keeps a replica on its existing data folder across an upgrade. Release 0.1.0 read only the first word of
 * `DataDirPath`, and took quotes and variables literally, so it may have stored the data in another folder than the one
 * that the path names. A replica that switched folders would start without its data.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { int32, message, rawText } from '../fields.js';
import { SILENT_REPORTER } from '../report.js';
import { expandHome, expandPath, type PathSetting } from './paths.js';

/** The replica that a data folder belongs to. */
export interface FolderOwner {
  /** `topic/store/id` or `topic/lock/id`. */
  readonly cluster: string;
  /** The replica number: the index in the address list, plus 1. */
  readonly replica: number;
}

/** Written by `bindFolder` in paxos/bootstrap/identity.ts before any other file of a data folder. */
const IDENTITY_FILE = 'identity.json';
const IDENTITY = message({ cluster: rawText(), replica: int32(), groups: int32() });

/** The identity recorded in a data folder; null if the folder has none. A damaged one has an empty `cluster`. */
export function folderIdentity(folder: string): (FolderOwner & { readonly groups: number }) | null {
  const path = join(folder, IDENTITY_FILE);
  if (!existsSync(path)) return null;
  const at = { file: path, key: '', report: SILENT_REPORTER };
  try {
    return IDENTITY.read(JSON.parse(readFileSync(path, 'utf8')), at);
  } catch {
    // The server refuses such a folder at startup and reports the reason there.
    return IDENTITY.absent(at);
  }
}

/**
 * Chooses the data folder. If the replica's data is in the folder that release 0.1.0 derived from the path, that folder
 * stays in use. `owner` returns this replica's identity, or null if the configuration does not list it.
 */
export function chooseDataFolder(setting: PathSetting, owner: () => FolderOwner | null): string {
  const { report, base, written } = setting;
  const expansion = expandPath(setting);
  const { path } = expansion;
  const containsData = (folder: string): boolean => {
    const found = folderIdentity(resolve(base, folder));
    if (found === null) return false;
    // Release 0.1.0 may have truncated the paths of several servers to the same folder. Only the server whose identity
    // the folder records has run in it.
    const own = found.cluster === '' ? null : owner();
    return own === null || (own.cluster === found.cluster && own.replica === found.replica);
  };
  const isOther = (folder: string): boolean => path === null || resolve(base, folder) !== resolve(base, path);
  const has_data = path !== null && folderIdentity(resolve(base, path)) !== null;
  const candidates = [setting.previous, ...(has_data ? [] : readingsBeforeCorrection(written))];
  const old = candidates
    .filter((text) => text !== '')
    .map(expandHome)
    .filter(isOther)
    .find(containsData);
  if (old === undefined) {
    if (expansion.path === null) report.error(setting, expansion.problem, expansion.fix);
    return path ?? '';
  }
  const from = `"${resolve(base, old)}"`;
  const problem = `the data is in ${from}, where release 0.1.0 put it by misreading this path, so that folder stays in use`;
  if (expansion.path === null) {
    const fix = `stop the server, move the contents of ${from} to the intended folder, and ${expansion.fix}`;
    report.strictError(setting, `${expansion.problem}; ${problem}`, fix);
  } else {
    const to = `"${resolve(base, expansion.path)}"`;
    const clear = has_data ? `move away the other data that is in ${to}, ` : '';
    const fix = `stop the server, ${clear}move the contents of ${from} to ${to}, and start it again`;
    report.strictError(setting, problem, fix);
  }
  return old;
}

/** The folders that release 0.1.0 would have used before the user quoted the path or saved the file as UTF-8. */
function readingsBeforeCorrection(written: string): string[] {
  const [first_word = ''] = written.split(/\s/);
  return [first_word, Buffer.from(first_word.replaceAll(/[^\0-\xff]/gu, '\x80'), 'latin1').toString('utf8')];
}

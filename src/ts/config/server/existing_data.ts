/** Keeps a replica on the data that it already has when its file is now read differently than by earlier releases. */
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { int32, message, rawText } from '../fields.js';
import { SILENT_REPORTER } from '../report.js';
import { expandHome, expandPath, type PathSetting } from './paths.js';

/** The replica that a data folder belongs to. */
export interface FolderOwner {
  /** `topic/store/id` or `topic/lock/id`. */
  readonly cluster: string;
  /** Position in the list of addresses, from 1. */
  readonly replica: number;
}

/** Written by `claimFolder` in paxos/bootstrap/identity.ts before any other file of a data folder. */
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
    // The server refuses such a folder at its start, with the reason.
    return IDENTITY.absent(at);
  }
}

/**
 * Chooses the data folder. If the replica's data lies in a folder that earlier releases took the path for, that folder
 * stays in use. `owner` returns the identity of this replica, or null if the configuration does not list it.
 */
export function chooseDataFolder(setting: PathSetting, owner: () => FolderOwner | null): string {
  const { report, base, written } = setting;
  const expansion = expandPath(setting);
  const { path } = expansion;
  const holdsData = (folder: string): boolean => {
    const found = folderIdentity(resolve(base, folder));
    if (found === null) return false;
    // Several servers may have paths that were cut to the same folder. Only one of them ever ran in it.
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
    .find(holdsData);
  if (old === undefined) {
    if (expansion.path === null) report.error(setting, expansion.what, expansion.fix);
    return path ?? '';
  }
  const from = `"${resolve(base, old)}"`;
  const what = `the data is in ${from}, where an earlier release put it by misreading this path, so that folder stays in use`;
  if (expansion.path === null) {
    const fix = `stop the server, move the contents of ${from} to the folder that is meant, and ${expansion.fix}`;
    report.strictError(setting, `${expansion.what}; ${what}`, fix);
  } else {
    const to = `"${resolve(base, expansion.path)}"`;
    const clear = has_data ? `move away the other data that is in ${to}, ` : '';
    report.strictError(
      setting,
      what,
      `stop the server, ${clear}move the contents of ${from} to ${to}, and start it again`,
    );
  }
  return old;
}

/** The folders that earlier releases used if the path has since been put in quotes, or saved as UTF-8. */
function readingsBeforeCorrection(written: string): string[] {
  const [first_word = ''] = written.split(/\s/);
  return [first_word, Buffer.from(first_word.replaceAll(/[^\0-\xff]/gu, '\x80'), 'latin1').toString('utf8')];
}

// Says which test files a system other than Linux skips.
import { partOf } from './parts.mjs';

/** The quick and costly files that each system cannot run, by what they need. */
const NOT_ON_MACOS = {
  '/proc': ['wal/portable/descriptors', 'system/smoke/original'],
  'the address 127.0.0.2': ['store/addresses'],
};
const NOT_ON_WINDOWS = {
  '/proc': NOT_ON_MACOS['/proc'],
  'a POSIX shell': ['system/smoke/failover'],
  'Unix sockets': ['common/net/listener', 'store/addresses'],
  'file modes or symbolic links': ['config/watch', 'gateway/auth/first_key', 'serve/data_folder'],
  'the removal of open files': ['replica/wal/lost_log'],
  'fork or POSIX signals': ['test_connections.py', 'test_pool_rules.py'],
  'paths with forward slashes': ['layers'],
};

/** Returns what a system lacks for a TypeScript or Python test file, or undefined if it can run the file. */
export function unmetNeed(name, platform = process.platform) {
  if (platform === 'linux') return undefined;
  if (!['quick', 'costly'].includes(partOf(name, platform))) return 'Linux';
  const needs = platform === 'win32' ? NOT_ON_WINDOWS : NOT_ON_MACOS;
  return Object.keys(needs).find((need) => needs[need].includes(name));
}

/** Returns the files that this system can run, and prints the name of each other one. */
export function runnable(names) {
  return names.filter((name) => {
    const need = unmetNeed(name);
    if (need !== undefined) console.log(`  - [skip] ${name} (needs ${need})`);
    return need === undefined;
  });
}

/** Supports tests that inspect the project's own files. Only Git can list them, so these tests need a checkout. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import test from 'ava';

/** Declares a test that is skipped outside a Git checkout. */
export const checkoutTest = existsSync('.git') ? test : test.skip;

/** Lists the paths of the files that Git tracks. */
export function trackedPaths(): string[] {
  const paths = execFileSync('git', ['ls-files'], { encoding: 'utf8' }).trim().split('\n');
  return paths.filter((path) => existsSync(path));
}

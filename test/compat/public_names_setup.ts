/** What public_names.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import { type Release, released } from './names/releases.js';

/** The names of a category that these releases have and `current` lacks, each with its release. */
export function missing(
  t: ExecutionContext,
  versions: readonly Release[],
  category: string,
  current: readonly string[],
): string[] {
  const found = new Set(current);
  return versions.flatMap((version) => {
    // The list of 0.1.0 also has the source text of two functions, which is no part of their names.
    const names = released(version, category).map((name) => name.replace(/ = \(buffer\) => buffer$/, ''));
    t.true(names.length > 0, `${category} of ${version}`);
    return names.filter((name) => !found.has(name)).map((name) => `${version} ${category}: ${name}`);
  });
}

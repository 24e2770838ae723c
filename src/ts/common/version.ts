import { readFileSync } from 'node:fs';

let version: string | undefined;

/** The version of this package. */
export function packageVersion(): string {
  // The path is relative to dist/src/ts/common/.
  version ??= String(JSON.parse(readFileSync(new URL('../../../../package.json', import.meta.url), 'utf8')).version);
  return version;
}

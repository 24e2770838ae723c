// Finds the programs that pack and publish a release.
import { join } from 'node:path';
import { fail } from '../pack/packing.mjs';
import { isOnPath, tool } from '../tools.mjs';

/** Returns the command for `helm` or `uv`: the one on the PATH, or else the pinned one, which it installs. */
export function program(name) {
  if (isOnPath(name)) return name;
  return join(tool(name) ?? fail(`the release needs ${name} on the PATH`), 'bin', name);
}

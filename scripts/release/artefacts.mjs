// The files of a release, and their checksums.
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fail } from '../pack/packing.mjs';

const CHECKSUMS = 'SHA256SUMS';

/** Returns the path of each artefact in a release's folder. */
export function artefactsIn(folder, version) {
  return {
    server: join(folder, `phxqueue-${version}.tgz`),
    client: join(folder, `phxqueue-client-${version}.tgz`),
    wheel: join(folder, `phxqueue-${version}-py3-none-any.whl`),
    // Helm's own name for this file is that of the server's tarball.
    chart: join(folder, `phxqueue-chart-${version}.tgz`),
  };
}

/** Returns the hash of a file. */
export function digestOf(path, algorithm = 'sha256') {
  return createHash(algorithm).update(readFileSync(path)).digest('hex');
}

/** Writes the checksums in the format of `sha256sum`. */
export function writeChecksums(folder, version) {
  writeFileSync(join(folder, CHECKSUMS), Object.values(artefactsIn(folder, version)).map(lineOf).join(''));
}

/** Ends the process if an artefact is missing, or has changed since the build. */
export function verifyChecksums(folder, version) {
  const recorded = existsSync(join(folder, CHECKSUMS)) ? readFileSync(join(folder, CHECKSUMS), 'utf8') : '';
  for (const path of Object.values(artefactsIn(folder, version))) {
    if (existsSync(path) && recorded.includes(lineOf(path))) continue;
    fail(`${path} does not match ${CHECKSUMS}; delete the folder to build it again`);
  }
}

function lineOf(path) {
  return `${digestOf(path)}  ${basename(path)}\n`;
}

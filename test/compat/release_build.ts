/** Builds release 0.1.0 from the git history. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { CURRENT } from './deployment.js';

const RELEASE_COMMIT = '7137381';
/** Names a checkout of the release that is already built. */
const BUILD_VARIABLE = 'PHXQUEUE_RELEASE_BUILD';
const OUTPUT_BYTES_MAX = 64 * 1024 * 1024;

async function run(cwd: string, command: string, ...args: string[]): Promise<void> {
  await promisify(execFile)(command, args, { cwd, maxBuffer: OUTPUT_BYTES_MAX });
}

/**
 * The folder of a built release 0.1.0. The first call builds it under node_modules/.cache, and later calls reuse it.
 */
export async function releaseBuild(): Promise<string> {
  const given = process.env[BUILD_VARIABLE];
  if (given) {
    if (existsSync(join(given, 'dist', 'src', 'ts', 'index.js'))) return resolve(given);
    throw new Error(`${BUILD_VARIABLE}=${given} is not a built checkout; run "npm ci && npm run build" there`);
  }
  const folder = join(CURRENT, 'node_modules', '.cache', `release-${RELEASE_COMMIT}`);
  const marker = join(folder, 'built');
  if (existsSync(marker)) return folder;
  await run(CURRENT, 'git', 'cat-file', '-e', `${RELEASE_COMMIT}^{commit}`).catch((cause: unknown) => {
    const advice = `run "git fetch --unshallow", or set ${BUILD_VARIABLE} to a built checkout of that commit`;
    throw new Error(`commit ${RELEASE_COMMIT} (release 0.1.0) is not in this clone's history; ${advice}`, { cause });
  });
  await rm(folder, { recursive: true, force: true });
  await mkdir(folder, { recursive: true });
  await run(CURRENT, 'git', 'archive', '--output', join(folder, 'source.tar'), RELEASE_COMMIT);
  await run(folder, 'tar', '-xf', 'source.tar');
  // The release's build script installs its own locked dependencies.
  await run(folder, process.execPath, join('scripts', 'build.mjs'));
  await writeFile(marker, '');
  return folder;
}

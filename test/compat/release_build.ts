/** Builds earlier releases from the git history. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { CURRENT } from './deployment.js';

/**
 * The commit of each release that a test runs, and the variable that names a checkout of it that is already built. Those
 * before the previous one write data that no fixture has, or must be refused.
 */
const RELEASES = {
  '0.2.0': { commit: 'd66681a2', variable: 'PHXQUEUE_RELEASE_0_2_0_BUILD' },
  '0.7.0': { commit: 'd6b7736a', variable: 'PHXQUEUE_RELEASE_0_7_0_BUILD' },
  '0.8.0': { commit: 'dcda3167', variable: 'PHXQUEUE_RELEASE_0_8_0_BUILD' },
} as const;
const OUTPUT_BYTES_MAX = 64 * 1024 * 1024;

async function run(cwd: string, command: string, ...args: string[]): Promise<string> {
  return (await promisify(execFile)(command, args, { cwd, maxBuffer: OUTPUT_BYTES_MAX })).stdout;
}

/** The version of an earlier release. */
export type Version = keyof typeof RELEASES;

async function requireCommit(version: Version, advice: string): Promise<void> {
  const { commit } = RELEASES[version];
  await run(CURRENT, 'git', 'cat-file', '-e', `${commit}^{commit}`).catch((cause: unknown) => {
    throw new Error(`commit ${commit} (release ${version}) is not in this clone's history; ${advice}`, { cause });
  });
}

/** Writes the source files of a release into an existing folder. */
export async function extractRelease(version: Version, folder: string): Promise<void> {
  await requireCommit(version, 'run "git fetch --unshallow"');
  await extractCommit(RELEASES[version].commit, folder);
}

async function extractCommit(commit: string, folder: string): Promise<void> {
  await run(CURRENT, 'git', 'archive', '--output', join(folder, 'source.tar'), commit);
  await run(folder, 'tar', '-xf', 'source.tar');
}

/** Builds every release that is missing, so that no two tests build the same one, and no compiler starves a test. */
export async function buildReleases(): Promise<void> {
  for (const version of Object.keys(RELEASES) as Version[]) await releaseBuild(version);
}

/** The folder of a built release. The first call builds it under target/releases, and later calls reuse it. */
export async function releaseBuild(version: Version): Promise<string> {
  const { commit, variable } = RELEASES[version];
  const given = process.env[variable];
  if (given) {
    if (existsSync(join(given, 'dist', 'src', 'ts', 'index.js'))) return resolve(given);
    throw new Error(`${variable}=${given} is not a built checkout; run "npm ci && npm run build" there`);
  }
  await requireCommit(version, `run "git fetch --unshallow", or set ${variable} to a built checkout of that commit`);
  return commitBuild(commit);
}

/** The folder of a built commit. The first call builds it under target/releases, and later calls reuse it. */
export async function commitBuild(name: string): Promise<string> {
  const commit = (await run(CURRENT, 'git', 'rev-parse', '--verify', `${name}^{commit}`)).slice(0, 8);
  // Inside node_modules, the compiler could not write the release's type declarations.
  const folder = join(CURRENT, 'target', 'releases', commit);
  if (existsSync(folder)) return folder;
  await mkdir(dirname(folder), { recursive: true });
  // Several test files may build the same release at once. The first one that finishes provides it.
  const own = await mkdtemp(`${folder}-`);
  try {
    await extractCommit(commit, own);
    // The release's build script installs its own locked dependencies.
    await run(own, process.execPath, join('scripts', 'build.mjs'));
    await rename(own, folder);
  } catch (error) {
    await rm(own, { recursive: true, force: true });
    if (!existsSync(folder)) throw error;
  }
  return folder;
}

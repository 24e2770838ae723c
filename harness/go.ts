/** Builds the Go programs of the tests and benchmarks. */
import { execFile, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { copyFile, mkdir, rename, rm } from 'node:fs/promises';
import { join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const OUTPUT = join(ROOT, 'target/go');
const SUFFIX = process.platform === 'win32' ? '.exe' : '';

/** Whether `go` is on the `PATH`. */
export const HAS_GO = spawnSync('go', ['version']).status === 0;

const builds = new Map<string, Promise<string>>();

/**
 * Builds a main package into `target/go`, once for each process, and returns the path of the binary.
 * @param folder The package's folder, either absolute or relative to the checkout.
 */
export function buildGo(folder: string): Promise<string> {
  const source = resolve(ROOT, folder);
  const binary = builds.get(source) ?? build(source);
  builds.set(source, binary);
  return binary;
}

async function build(source: string): Promise<string> {
  const binary = join(OUTPUT, relative(ROOT, source).replace(/\W+/g, '_') + SUFFIX);
  // Another test process may be running the binary, so it is replaced in one step.
  const draft = join(OUTPUT, randomUUID() + SUFFIX);
  await mkdir(OUTPUT, { recursive: true });
  try {
    // Go skips the linker if its output is up to date. The first build has nothing to copy.
    await copyFile(binary, draft).catch(() => undefined);
    await promisify(execFile)('go', ['build', '-buildvcs=false', '-o', draft, '.'], { cwd: source });
    await rename(draft, binary);
  } finally {
    await rm(draft, { force: true });
  }
  return binary;
}

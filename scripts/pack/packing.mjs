// The steps that the scripts which write tarballs share.
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { npmCommand } from '../build/npm.mjs';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** Prints a message and ends the process. */
export function fail(message) {
  console.error(message);
  process.exit(1);
}

/** Runs a program, by default in the repository's root, and returns its output. Ends the process if it fails. */
export function output(command, args, options = {}) {
  const defaults = { cwd: root, encoding: 'utf8', maxBuffer: 64 * 1024 * 1024, stdio: ['ignore', 'pipe', 'inherit'] };
  const { status, stdout, error } = spawnSync(command, args, { ...defaults, ...options });
  if (status !== 0) fail(`${command} ${args[0]} failed: ${error?.message ?? 'see above'}`);
  return stdout;
}

/** Parses a pack script's flags: its own `options`, and `--pack-destination`, which is the root by default. */
export function packFlags(options = {}) {
  try {
    const { values } = parseArgs({ options: { 'pack-destination': { type: 'string' }, ...options } });
    return { ...values, destination: resolve(root, values['pack-destination'] ?? '.') };
  } catch (error) {
    return fail(error.message);
  }
}

/** Turns options into the flags of a command, and omits those that are undefined. */
export function flagsOf(options) {
  return Object.entries(options).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, value]));
}

/** Returns a new folder that is deleted when the process ends. */
export function draftFolder() {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-pack-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

function finishManifest(draft, repository) {
  const path = join(draft, 'package.json');
  const manifest = JSON.parse(readFileSync(path, 'utf8'));
  // npm 10 runs `prepare` despite --ignore-scripts, and a draft lacks the files that the script needs.
  delete manifest.scripts?.prepare;
  if (repository !== undefined) {
    manifest.repository = { type: 'git', url: `git+${repository.replace(/(?:\.git)?\/?$/, '.git')}` };
  }
  writeFileSync(path, `${JSON.stringify(manifest, null, 2)}\n`);
}

/**
 * Packs the built checkout or a draft, and returns the tarball's path. A draft loses its `prepare` script, and names
 * `repository`, an optional HTTPS URL, as its source.
 */
export function pack(folder, destination, repository) {
  if (resolve(folder) !== resolve(root)) finishManifest(folder, repository);
  mkdirSync(destination, { recursive: true });
  const args = ['pack', '--ignore-scripts', '--loglevel=error', '--pack-destination', destination];
  return join(
    destination,
    output(...npmCommand(args), { cwd: folder })
      .trim()
      .split('\n')
      .at(-1),
  );
}

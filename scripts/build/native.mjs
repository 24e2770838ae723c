// Builds the addon with the native log engine (crates/) into native/, unless the one there is up to date. It uses cargo
// alone, so that `npm start` need not install @napi-rs/cli. `npm pack` builds the addon with napi.mjs.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../..', import.meta.url));
const native = join(root, 'native');
const RUST_MINIMUM = [1, 88];
/** The crates in the addon. The first is the shared library, and links the second. */
const CRATES = ['crates/wal', 'crates/support'];
const SOURCES = [
  'Cargo.toml',
  'Cargo.lock',
  ...CRATES.flatMap((crate) => [`${crate}/Cargo.toml`, `${crate}/build.rs`, `${crate}/src`]),
];
/** The file in native/ that holds the hash of the addon's sources. */
const STAMP = 'built_from';

/**
 * Builds the addon. On failure it logs the reason and returns false, or throws if `required` is set.
 *
 * @param {{required?: boolean, log?: (line: string) => void}} options
 * @returns {boolean} whether native/ holds a current addon
 */
export function buildNative({ required = false, log = console.error } = {}) {
  const stamp = sourceStamp();
  if (stamp === builtStamp()) return true;
  const reason = missingToolchain() ?? compile(stamp, log);
  if (reason === null) return true;
  if (required) throw new Error(`native log engine: ${reason}`);
  log(`native log engine not built, the portable one is used: ${reason}`);
  return false;
}

/** Returns the reason that the Rust toolchain is unusable, or null. */
export function missingToolchain() {
  if (process.platform === 'win32') return 'the native engine does not support Windows';
  for (const tool of ['cargo', 'rustc']) {
    const { status, stdout } = run(tool, ['--version']);
    if (status !== 0) return `${tool} is not installed (Rust ${RUST_MINIMUM.join('.')} or newer builds it)`;
    const [major, minor] = /(\d+)\.(\d+)/.exec(stdout)?.slice(1).map(Number) ?? [0, 0];
    const fits = major > RUST_MINIMUM[0] || (major === RUST_MINIMUM[0] && minor >= RUST_MINIMUM[1]);
    if (!fits) return `${tool} is ${major}.${minor}, older than ${RUST_MINIMUM.join('.')}`;
  }
  return null;
}

/** Compiles the addon with cargo alone, so that it can run while npm installs. Returns the reason of a failure, or null. */
function compile(stamp, log) {
  log('Building the native log engine ...');
  const args = ['rustc', '--locked', '--release', '--lib', '--package', 'phxqueue-wal'];
  // On musl, Rust links the C library statically by default, which rules out a shared library.
  const flags = isMusl() ? ['--', '-C', 'target-feature=-crt-static'] : [];
  const { status, stdout, stderr } = run('cargo', [...args, '--message-format=json-render-diagnostics', ...flags]);
  if (status !== 0) return `its build failed: ${firstError(stderr ?? '')}`;
  const messages = stdout.split('\n').flatMap((line) => (line.startsWith('{') ? JSON.parse(line) : []));
  const files = messages.findLast(({ target }) => target?.kind.includes('cdylib'))?.filenames ?? [];
  const library = files.find((file) => /\.(?:so|dylib|dll)$/.test(file));
  if (library === undefined) return 'cargo built no shared library';
  installAddon(library, stamp);
  return null;
}

/** Hashes the sources, the compiler and the platform. */
export function sourceStamp() {
  const hash = createHash('sha256');
  hash.update(`${process.platform} ${process.arch} ${run('rustc', ['--version']).stdout ?? ''}`);
  for (const source of SOURCES) {
    const path = join(root, source);
    const files = statSync(path).isDirectory() ? readdirSync(path).map((name) => join(path, name)) : [path];
    for (const file of files.sort()) hash.update(`\0${file}\0`).update(readFileSync(file));
  }
  return hash.digest('hex');
}

function builtStamp() {
  try {
    return readFileSync(join(native, STAMP), 'utf8');
  } catch {
    return null;
  }
}

/**
 * Copies a compiled library into native/, with the `sourceStamp` of its sources. It replaces the addon by renaming, so
 * that a running process keeps its mapping of the old one.
 */
export function installAddon(library, stamp) {
  const name = addonFile(`${process.platform}-${process.arch}${isMusl() ? '-musl' : ''}`);
  mkdirSync(native, { recursive: true });
  copyFileSync(library, join(native, `${name}.new`));
  renameSync(join(native, `${name}.new`), join(native, name));
  writeFileSync(join(native, STAMP), stamp);
}

/** Returns the name of a platform's addon in native/. `addonPlatform` in src/ts/common/addon/loader.ts chooses one. */
export function addonFile(platform) {
  return `phxqueue-wal.${platform}.node`;
}

function isMusl() {
  return /^host: .*musl/m.test(run('rustc', ['-vV']).stdout);
}

function firstError(output) {
  const lines = output.split('\n').map((line) => line.trim());
  return lines.find((line) => /^error/i.test(line)) ?? lines.find((line) => line !== '') ?? 'no message';
}

function run(command, args) {
  return spawnSync(command, args, { cwd: root, encoding: 'utf8', maxBuffer: 64 * 1024 * 1024 });
}

if (process.argv[1] === fileURLToPath(import.meta.url)) buildNative({ required: process.argv.includes('--required') });

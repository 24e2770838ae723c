// `npm run build`: protobuf code, the native log engine where there is Rust, all TypeScript, and the console.
import { spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { checkNode, install } from './install.mjs';

const root = fileURLToPath(new URL('..', import.meta.url));
/** The files and folders from which the package is built. */
const SOURCES = [
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'Cargo.lock',
  'crates',
  'proto',
  'scripts',
  'src',
];
/** Holds the hash of the sources at the last complete build. */
const STAMP = join(root, 'dist', 'built_from');

/**
 * Builds everything that is not up to date. Ends the process with a message if the TypeScript does not compile.
 *
 * @param {{tests?: boolean, installs?: boolean}} options With `tests` false, it compiles only src/ts and checks no
 *   types. With `installs`, it also installs the packages that are missing.
 */
export async function build({ tests = true, installs = false } = {}) {
  checkNode();
  const began_ms = performance.now();
  const stamp = sourceStamp();
  if (!isBuilt(stamp)) rmSync(STAMP, { force: true });
  // Cargo needs nothing of the other steps, and takes about as long as all of them.
  const native = spawn(process.execPath, [join('scripts', 'build_native.mjs')], { cwd: root, stdio: 'inherit' });
  const native_built = once(native, 'exit');
  if (installs) install(root, { tests });
  // This module imports packages, so it can be loaded only after the installation.
  const { buildProto } = await import('./build_proto.mjs');
  await buildProto();
  await (await import('./build_sdk_libraries.mjs')).buildSdkLibraries();
  const compiler = join('node_modules', 'typescript', 'bin', 'tsc');
  const project = tests ? 'tsconfig.json' : 'tsconfig.package.json';
  const { status } = spawnSync(process.execPath, [compiler, '-p', project], { cwd: root, stdio: 'inherit' });
  const { buildConsole } = await import('./build_console.mjs');
  const { buildCommonJs } = await import('./build_commonjs.mjs');
  const [is_compiled] = status === 0 ? await Promise.all([buildConsole({ checks_types: tests }), buildCommonJs()]) : [];
  await native_built;
  if (!is_compiled) {
    console.error('the TypeScript does not compile; see above');
    process.exit(1);
  }
  writeFileSync(STAMP, stamp);
  console.error(`Built in ${((performance.now() - began_ms) / 1000).toFixed(1)} s.`);
}

/** Whether the package has been built from the present sources. */
export function isBuilt(stamp = sourceStamp()) {
  return existsSync(STAMP) && readFileSync(STAMP, 'utf8') === stamp;
}

function sourceStamp() {
  const hash = createHash('sha256').update(`${process.platform} ${process.arch}`);
  const add = (path) => {
    const entry = statSync(join(root, path), { throwIfNoEntry: false });
    if (entry?.isFile()) hash.update(`\0${path}\0`).update(readFileSync(join(root, path)));
    if (!entry?.isDirectory()) return;
    const names = readdirSync(join(root, path)).filter((name) => name !== 'generated' && name !== 'target');
    for (const name of names.sort()) add(join(path, name));
  };
  for (const path of SOURCES) add(path);
  return hash.digest('hex');
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await build({ installs: true });

// `npm run build`: protobuf code, the native log engine where there is Rust, all TypeScript, and the console.
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { checkNode } from './build/install.mjs';
import { runLocked } from './build/lock.mjs';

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
/** Holds the hash of the sources at the last build. It is empty until that build is complete; see bin/launch.mjs. */
const STAMP = join(root, 'dist', 'built_from');

/**
 * Builds everything that is not up to date, after any other build of this checkout has ended. Ends the process with a
 * message if the build fails.
 *
 * @param {{tests?: boolean, installs?: boolean}} options With `tests` false, it compiles only src/ts and checks no
 *   types. With `installs`, it also installs the packages that are missing.
 */
export async function build({ tests = true, installs = false } = {}) {
  checkNode();
  if (!(await runLocked([join('scripts', 'build', 'steps.mjs'), JSON.stringify({ tests, installs })]))) process.exit(1);
}

/** Whether the package has been built from the present sources, and has its dependencies. */
export function isBuilt(stamp = sourceStamp()) {
  return existsSync(join(root, 'node_modules')) && existsSync(STAMP) && readFileSync(STAMP, 'utf8') === stamp;
}

/** Records the `sourceStamp` of a complete build, or the empty string when a build begins. */
export function writeStamp(stamp) {
  mkdirSync(join(root, 'dist'), { recursive: true });
  writeFileSync(STAMP, stamp);
}

/** Hashes the sources and the platform. */
export function sourceStamp() {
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

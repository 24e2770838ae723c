// Installs the packages if they are missing or older than the lock file.
import { spawnSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { npmCommand } from './npm.mjs';

const OLDEST_NODE = [20, 19];
/** The development packages that building src/ts needs. The others serve the tests, and take most of the time. */
const BUILD_PACKAGES = [
  'typescript',
  'protobufjs-cli',
  '@types/node',
  '@types/pg',
  '@opentelemetry/api',
  'esbuild',
  'preact',
  'uplot',
];

/**
 * Checks the version of Node, then runs `npm ci` in `root` where needed. Exits with a message if either fails. With
 * `tests` false, the packages that only tests need may be missing afterwards, except those named in `extra`.
 */
export function install(root, { tests = true, extra = [] } = {}) {
  checkNode();
  const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const needed = [...BUILD_PACKAGES, ...extra];
  const tools = Object.entries(manifest.devDependencies).filter(([name]) => tests || needed.includes(name));
  const modules = join(root, 'node_modules');
  // npm writes this file last, so it exists only after a complete installation.
  const installed = statSync(join(modules, '.package-lock.json'), { throwIfNoEntry: false });
  const is_current = installed !== undefined && installed.mtimeMs >= statSync(join(root, 'package-lock.json')).mtimeMs;
  if (is_current && tools.every(([name]) => existsSync(join(modules, name)))) return;
  console.error('Installing packages (npm ci) ...');
  if (tests || existsSync(modules)) return npmCi(root);
  // npm cannot omit single packages, but it accepts a lock file that has more than the manifest asks for.
  const draft = join(root, 'dist', 'install');
  mkdirSync(draft, { recursive: true });
  writeFileSync(
    join(draft, 'package.json'),
    JSON.stringify({ ...manifest, devDependencies: Object.fromEntries(tools) }),
  );
  copyFileSync(join(root, 'package-lock.json'), join(draft, 'package-lock.json'));
  npmCi(draft);
  renameSync(join(draft, 'node_modules'), modules);
  rmSync(draft, { recursive: true });
}

/** Exits with a message if this version of Node is too old. */
export function checkNode() {
  const [major, minor] = process.versions.node.split('.').map(Number);
  if (major > OLDEST_NODE[0] || (major === OLDEST_NODE[0] && minor >= OLDEST_NODE[1])) return;
  console.error(`Node ${process.versions.node} is too old: install Node ${OLDEST_NODE.join('.')} or newer`);
  process.exit(1);
}

function npmCi(folder) {
  // The `prepare` script would build what the caller builds next. NODE_ENV=production would omit the compiler.
  const args = ['ci', '--ignore-scripts', '--include=dev', '--no-audit', '--no-fund', '--loglevel=error'];
  // `npm pack --dry-run` and `npm install --global` pass these settings on to their scripts.
  const { status } = spawnSync(...npmCommand([...args, '--dry-run=false', '--global=false']), {
    cwd: folder,
    stdio: ['ignore', process.stderr, process.stderr],
  });
  if (status === 0) return;
  console.error('npm ci failed; see above');
  process.exit(1);
}

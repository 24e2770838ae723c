// Creates the virtual environment .venv, with the Python client and its tools. `node scripts/python.mjs` does only that.
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('..', import.meta.url));
const is_windows = process.platform === 'win32';
const venv = join(root, '.venv');
const requirements = join(root, 'clients', 'python', 'requirements-dev.txt');
/** It is written last, so it exists only after a complete installation. harness/python.ts looks for it. */
const stamp = join(venv, 'installed');

/** The interpreter of the virtual environment. */
export const PYTHON = join(venv, is_windows ? 'Scripts/python.exe' : 'bin/python');

/**
 * Installs the packages unless they are current. Returns null, or the reason why this machine cannot run Python tests.
 * Throws if the installation fails. PHXQUEUE_PYTHON chooses the interpreter.
 */
export function installPython() {
  const base = process.env.PHXQUEUE_PYTHON ?? (is_windows ? 'python' : 'python3');
  const probe = 'import sys, venv, ensurepip; assert sys.version_info >= (3, 10); print(sys.version, sys.executable)';
  const found = spawnSync(base, ['-c', probe], { encoding: 'utf8' });
  if (found.status !== 0) return `${base} is missing, is older than 3.10, or has no venv module (Debian: python3-venv)`;
  const wanted = `${root}\n${found.stdout}${readFileSync(requirements, 'utf8')}`;
  if (existsSync(stamp) && existsSync(PYTHON) && readFileSync(stamp, 'utf8') === wanted) return null;
  console.error('Installing Python packages in .venv ...');
  run(base, '-m', 'venv', '--clear', venv);
  writeFileSync(join(venv, '.gitignore'), '*\n');
  run(PYTHON, '-m', 'pip', 'install', '--quiet', '--disable-pip-version-check', '--no-compile', '-r', requirements);
  const packages = run(PYTHON, '-c', 'import sysconfig; print(sysconfig.get_path("purelib"))').trim();
  writeFileSync(join(packages, 'phxqueue.pth'), `${join(root, 'clients', 'python', 'src')}\n`);
  writeFileSync(stamp, wanted);
  return null;
}

function run(command, ...args) {
  const { status, stdout } = spawnSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
  if (status === 0) return stdout;
  throw new Error(`${stdout ?? ''}${[command, ...args].join(' ')} failed; see above`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const reason = installPython();
  if (reason !== null) console.error(reason);
  process.exitCode = reason === null ? 0 : 1;
}

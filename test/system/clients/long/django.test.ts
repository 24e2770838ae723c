/** Installs the Python client and the Django example outside the checkout, with each supported version of Django. */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { POSTGRES } from '../../../../harness/postgres.js';
import { HAS_PYTHON, PYTHON } from '../../../../harness/python.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';

const INSTALL_MS_MAX = 1_200_000;

/**
 * What the tests import besides the example's requirements, in the versions of .venv. Their fixture `further_packages`
 * adds asyncpg, psycopg2 and Alembic, and skips its tests if that asyncpg was built for another interpreter.
 */
const TEST_PACKAGES = readFileSync('clients/python/requirements-dev.txt', 'utf8')
  .split('\n')
  .filter((line) => /^(greenlet|pydantic|pytest|SQLAlchemy)==/.test(line));

/** These hundreds of cases compare database libraries, and the long Python tests already run them in .venv. */
const LEFT_OUT = ['test_claim_work_libraries.py', 'test_control_libraries.py'];

/** Finds an interpreter that Django 6 supports, on the PATH or among those of pyenv. */
function findNewerPython(): string | undefined {
  const pyenv = join(process.env['PYENV_ROOT'] ?? join(homedir(), '.pyenv'), 'versions');
  const installed = existsSync(pyenv) ? readdirSync(pyenv).map((version) => join(pyenv, version, 'bin/python')) : [];
  const probe = ['-c', 'import sys, venv; assert sys.version_info >= (3, 12)'];
  return [PYTHON, 'python3.12', 'python3.13', 'python3.14', ...installed].find(
    (python) => spawnSync(python, probe).status === 0,
  );
}

/** Runs the client's tests for Django, which include the example, in a new virtual environment. */
async function runInstalled(t: ExecutionContext, base: string, packages: readonly string[]): Promise<void> {
  t.timeout(INSTALL_MS_MAX);
  const cwd = scratchFolder(t);
  const python = join(cwd, 'venv/bin/python');
  await new Run(base, ['-m', 'venv', '--without-pip', 'venv'], { cwd }).succeeded();
  const wanted = [resolve('clients/python'), '-r', resolve('examples/django_shop/requirements.txt'), ...packages];
  const pip = ['-m', 'pip', '--python', python, 'install', '--no-compile'];
  await new Run(PYTHON, [...pip, ...wanted, ...TEST_PACKAGES], { cwd }).succeeded();
  const ignored = LEFT_OUT.map((name) => `--ignore=tests/system/django_app/long/${name}`);
  const pytest = ['-m', 'pytest', '--quiet', '-p', 'no:cacheprovider', ...ignored, 'tests/system/django_app'];
  const env = { PHXQUEUE_TEST_SOAK: process.env['PHXQUEUE_TEST_SOAK'] };
  const { stdout } = await new Run(python, pytest, { cwd: 'clients/python', env }).succeeded();
  t.regex(stdout, /\d{3} passed/);
}

const installTest = HAS_PYTHON && POSTGRES !== undefined ? test.serial : test.serial.skip;
const newer = findNewerPython();

installTest('the app and its example work with Django 5.2 and the backport of its tasks', (t) =>
  runInstalled(t, PYTHON, ['Django==5.2.*', 'django-tasks']),
);

(newer === undefined ? test.serial.skip : installTest)(
  'the app and its example work with Django 6, which needs Python 3.12',
  (t) => runInstalled(t, newer ?? PYTHON, ['Django==6.*']),
);

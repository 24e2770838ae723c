// Runs the Python client, its test server and its pool on Windows under Wine, and on a simulated macOS.
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test from 'ava';
import { POSTGRES, PostgresServer } from '../../../../harness/postgres.js';
import { HAS_PYTHON, PYTHON } from '../../../../harness/python.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { INSTALL_MS_MAX, testWith, tool } from '../project.js';
import { runOnWindows, WINE_PROGRAMS, windowsPath } from '../wine.js';

const SOURCES = resolve('clients/python/src');
const PROGRAM = 'test/system/package/laptop_program.py';
const NEEDS = [...WINE_PROGRAMS, 'pip'];
/** Under Wine, Python needs the pipes of a Windows process. */
const LAUNCHER = `const child = require('node:child_process').spawn(process.argv[1], process.argv.slice(2));
for (const stream of [child.stdout, child.stderr]) stream.pipe(process.stdout);
child.on('exit', (status) => (status === 0 ? undefined : process.exit(1)));`;
/** Takes away what the pool uses on Linux only. */
const LIKE_MACOS = `import os, select, sys
del os.memfd_create, select.epoll
def refuse(event, args):
    if event == "open" and str(args[0]).startswith("/proc/"):
        raise FileNotFoundError(args[0])
sys.addaudithook(refuse)
`;

/** Runs Python for Windows, by default outside a virtual environment. */
async function runPython(args: string[], variables: NodeJS.ProcessEnv = {}, program?: string): Promise<string> {
  const python = await tool('python_windows');
  const WINEPATH = [await tool('node_windows'), python, join(python, 'Library/bin')].map(windowsPath).join(';');
  const PYTHONPATH = [SOURCES, await tool('django_windows')].map(windowsPath).join(';');
  const path = windowsPath(program ?? join(python, 'python.exe'));
  return runOnWindows(['-e', LAUNCHER, path, ...args], { WINEPATH, PYTHONPATH, ...variables });
}

testWith(NEEDS, 'on Windows, a pool calls its hooks, kills a frozen handler, reloads and stops', async (t) => {
  t.timeout(INSTALL_MS_MAX);
  const folder = scratchFolder(t);
  await runPython(['-m', 'venv', '--without-pip', windowsPath(folder)]);
  t.regex(await runPython([PROGRAM], {}, join(folder, 'Scripts/python.exe')), /^done/m);
});

testWith(POSTGRES ? NEEDS : ['postgres'], 'on Windows, a Django worker relays its outbox', async (t) => {
  t.timeout(INSTALL_MS_MAX);
  const server = await PostgresServer.start();
  t.teardown(() => server.close());
  const { hostname: PGHOST, port: PGPORT, username: PGUSER, password: PGPASSWORD } = new URL(server.url());
  const output = await runPython(['test/system/package/laptop_django.py'], { PGHOST, PGPORT, PGUSER, PGPASSWORD });
  t.regex(output, /^done/m);
});

const testOnLinux = HAS_PYTHON && process.platform === 'linux' ? test.serial : test.serial.skip;

testOnLinux('on macOS, a pool calls its hooks, kills a frozen handler, reloads and stops', async (t) => {
  const folder = scratchFolder(t);
  writeFileSync(join(folder, 'sitecustomize.py'), LIKE_MACOS);
  const NODE_OPTIONS = `--import ${new URL('../like_macos.js', import.meta.url)}`;
  const env = { NODE_OPTIONS, PYTHONPATH: `${folder}:${SOURCES}` };
  t.is((await new Run(PYTHON, [PROGRAM], { env }).succeeded()).stdout, 'done\n');
});

// Follows docs/install.md with the last commit: `npm start` in a clone, and both kinds of install in an empty project.
// These tests need the npm registry. PHXQUEUE_TEST_KEEP names a folder in which they leave what they have installed.
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { nativeAvailable } from '../../src/ts/wal/open.js';
import { Run } from '../cli/phxqueue/fixture.js';
import { fullTest } from '../support/tiers.js';

const INSTALL_MS_MAX = 1_200_000;
const manifest = JSON.parse(readFileSync('package.json', 'utf8'));
/** Cargo reuses the dependencies that it has compiled for this checkout. */
const env = { CARGO_TARGET_DIR: process.env['CARGO_TARGET_DIR'] ?? resolve('target') };
const npm = (cwd: string, ...args: string[]): Promise<Run> => new Run('npm', args, { cwd, env }).succeeded();
const installTest = existsSync('.git') ? fullTest : test.serial.skip;

function newFolder(t: ExecutionContext, name: string): string {
  t.timeout(INSTALL_MS_MAX);
  const kept = process.env['PHXQUEUE_TEST_KEEP'];
  const parent = kept ?? mkdtempSync(join(tmpdir(), 'phxqueue-install-'));
  if (kept === undefined) t.teardown(() => rmSync(parent, { recursive: true, force: true }));
  mkdirSync(join(parent, name), { recursive: true });
  return join(parent, name);
}

function newProject(t: ExecutionContext, name: string): string {
  const folder = newFolder(t, name);
  writeFileSync(join(folder, 'package.json'), '{ "private": true, "type": "module" }');
  return folder;
}

/** Starts a server through npm, passes a message through it, and stops it with a signal to npm. Returns its output. */
async function serveAndUse(t: ExecutionContext, cwd: string, npm_args: string[], program: string): Promise<string> {
  const server = new Run('npm', [...npm_args, '--listen', '127.0.0.1:0'], { cwd, env });
  t.teardown(() => void server.child.kill('SIGTERM'));
  await server.prints('"msg":"ready"');
  const { url } = JSON.parse(/^.*"msg":"ready".*$/m.exec(server.stdout)?.[0] ?? '');
  const cli = (...args: string[]) => new Run(join(cwd, program), [...args, '--url', url]).succeeded();
  await cli('queue', 'create', 'emails');
  await cli('send', 'emails', 'hello');
  t.is((await cli('receive', 'emails', '--wait', '1m')).stdout, 'hello\n');
  server.child.kill('SIGTERM');
  // The output closes only when the server has ended too.
  await server.ended();
  return server.stderr + server.stdout;
}

/** Bash replaces itself with the command. Dash stays in between, and does not pass npm's signals on. */
const NPX = ['exec', '--no', '--script-shell', 'bash', '--'];
const npxServe = (t: ExecutionContext, project: string): Promise<string> =>
  serveAndUse(t, project, [...NPX, 'phxqueue', 'serve'], 'node_modules/.bin/phxqueue');
const portableLines = (output: string): number => output.match(/^\{.*portable.*$/gm)?.length ?? 0;
const PORTABLE_LINES = nativeAvailable().available ? 0 : 1;

installTest('a fresh clone starts, builds only once, and packs a tarball that works in an empty project', async (t) => {
  const clone = newFolder(t, 'clone');
  await new Run('git', ['clone', '--quiet', '.', clone]).succeeded();
  const first = await serveAndUse(t, clone, ['start', '--'], 'bin/phxqueue');
  t.is(first.match(/^Built in/gm)?.length, 1);
  t.is(portableLines(first), PORTABLE_LINES);
  t.false(existsSync(join(clone, 'dist', 'test')));
  t.notRegex(await serveAndUse(t, clone, ['start', '--'], 'bin/phxqueue'), /Installing packages|Built in/);
  t.is((await new Run('git', ['status', '--short'], { cwd: clone }).succeeded()).stdout, '');

  const project = newProject(t, 'tarball');
  await npm(clone, 'pack', '--pack-destination', project);
  const types = ['@types/node', '@types/pg', '@opentelemetry/api'].map(
    (name) => `${name}@${manifest.devDependencies[name]}`,
  );
  await npm(project, 'install', '--no-audit', `./phxqueue-${manifest.version}.tgz`, ...types);
  t.is(portableLines(await npxServe(t, project)), PORTABLE_LINES);

  const entries = Object.keys(manifest.exports).filter((entry) => !entry.endsWith('.json'));
  const imports = entries.map((entry, index) => `export * as entry${index} from '${join('phxqueue', entry)}';\n`);
  writeFileSync(join(project, 'app.ts'), imports.join(''));
  const flags = ['--strict', '--module', 'nodenext', '--target', 'es2022', '--types', 'node', 'app.ts'];
  await new Run(resolve('node_modules/.bin/tsc'), flags, { cwd: project }).succeeded();
  await new Run(process.execPath, ['app.js'], { cwd: project }).succeeded();

  // A tarball that was packed on another platform has no addon for this one.
  const native = join(project, 'node_modules', 'phxqueue', 'native');
  for (const name of existsSync(native) ? readdirSync(native) : []) {
    if (name.endsWith('.node')) rmSync(join(native, name));
  }
  t.is(portableLines(await npxServe(t, project)), 1);
});

installTest('an install from a git URL builds a working server', async (t) => {
  const project = newProject(t, 'git');
  await npm(project, 'install', '--no-audit', '--allow-git=root', `git+file://${resolve('.')}`);
  t.is(portableLines(await npxServe(t, project)), PORTABLE_LINES);
});

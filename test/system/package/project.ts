/**
 * Installs the packages into empty projects outside the checkout, and runs them there. That needs the shipped programs
 * and the npm registry. PHXQUEUE_TEST_KEEP names a folder in which the projects are left.
 */
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { Run } from '../../support/processes.js';
import { snippetsOf } from '../guide/snippets.js';

/** The time limit of a test that builds or installs something. */
export const INSTALL_MS_MAX = 3_600_000;

/** The environment of builds. Cargo reuses the dependencies that it has compiled for this checkout. */
export const BUILD_ENV = {
  CARGO_TARGET_DIR: process.env['CARGO_TARGET_DIR'] ?? resolve('target'),
  NODE_EXTRA_CA_CERTS: process.env['NODE_EXTRA_CA_CERTS'],
};

/** Runs npm in a folder, and rejects if it fails. */
export function npm(cwd: string, ...args: string[]): Promise<Run> {
  return new Run('npm', args, { cwd, env: BUILD_ENV }).succeeded();
}

/** Returns an empty folder that is deleted after the test, and gives the test the time for an installation. */
export function newFolder(t: ExecutionContext, name: string): string {
  t.timeout(INSTALL_MS_MAX);
  const kept = process.env['PHXQUEUE_TEST_KEEP'];
  const parent = kept ?? mkdtempSync(join(tmpdir(), 'phxqueue-install-'));
  if (kept === undefined) t.teardown(() => rmSync(parent, { recursive: true, force: true }));
  mkdirSync(join(parent, name), { recursive: true });
  return join(parent, name);
}

/** Like `newFolder`, with a package.json. */
export function newProject(t: ExecutionContext, name: string): string {
  const folder = newFolder(t, name);
  writeFileSync(join(folder, 'package.json'), '{ "private": true, "type": "module" }');
  return folder;
}

/** Packs the checkout as it is built, and returns the path of the tarball in `folder`, or for a release the folder. */
export async function packInto(folder: string, kind: 'client' | 'release'): Promise<string> {
  const args = [`scripts/pack/${kind}.mjs`, '--pack-destination', folder];
  return (await new Run(process.execPath, args, { env: BUILD_ENV }).succeeded()).stdout.trim();
}

/** Installs a tool of scripts/tools.mjs unless it is there, and returns its folder. */
export async function tool(name: string): Promise<string> {
  return (await new Run(process.execPath, ['scripts/tools.mjs', name], { env: BUILD_ENV }).succeeded()).stdout;
}

/** Returns the path of a program on the PATH. */
export function onPath(name: string): string | undefined {
  const paths = (process.env['PATH'] ?? '').split(delimiter).map((folder) => join(folder, name));
  return paths.find((path) => existsSync(path));
}

/** Declares a serial test, which is skipped unless this is Linux x64 and the programs are on the PATH. */
export function testWith(programs: string[], title: string, body: (t: ExecutionContext) => Promise<void>): void {
  const missing = programs.filter((name) => onPath(name) === undefined);
  if (process.platform !== 'linux' || process.arch !== 'x64') missing.push('Linux x64');
  if (missing.length === 0) test.serial(title, body);
  else test.serial.skip(`${title} (needs ${missing.join(' and ')})`, body);
}

/**
 * Runs the README's first program in a project, until it has a message. Its `connect` comes from the package `name`,
 * and also gets `options`.
 */
export async function runReadmeProgram(
  t: ExecutionContext,
  cwd: string,
  url: string,
  name = 'phxqueue',
  options?: object,
): Promise<void> {
  const { code = '' } = snippetsOf('README.md').find(({ language }) => language === 'js') ?? {};
  const args = options === undefined ? `'${url}'` : `'${url}', ${JSON.stringify(options)}`;
  const source = code.replace("'phxqueue'", `'${name}'`).replace("'http://127.0.0.1:7400'", args);
  writeFileSync(join(cwd, 'hello.mjs'), source);
  const program = new Run(process.execPath, ['hello.mjs'], { cwd });
  t.teardown(() => void program.child.kill('SIGKILL'));
  await program.prints('\n');
  program.child.kill('SIGKILL');
  await program.ended();
  t.is(program.stdout, 'sending to ada@example.com\n');
  // The client rightly warns of a slow server, such as one under QEMU.
  t.is(program.stderr.replaceAll(/^phxqueue: server does not answer.* within \d+ ms.*\n/gm, ''), '');
}

/** Compiles and runs a program that passes a client between an ES module and a CommonJS module of a project. */
export async function checkTypes(cwd: string, name: string): Promise<void> {
  const library = `import { type Client, PhxQueueError } from '${name}';
    export const close = (client: Client) => client.close();
    export const error: PhxQueueError = new PhxQueueError('code', 'text');`;
  const program = `import { connect, PhxQueueError } from '${name}';
    import { close, error } from './library.cjs';
    if (!(error instanceof PhxQueueError)) await close(await connect('not a URL'));
    // @ts-expect-error: the types are not any.
    export const wrong = () => close(1);`;
  writeFileSync(join(cwd, 'library.cts'), library);
  writeFileSync(join(cwd, 'mixed.mts'), program);
  for (const module of ['node16', 'nodenext']) {
    const flags = ['--strict', '--module', module, '--target', 'es2022', '--types', 'node', 'mixed.mts'];
    await new Run(resolve('node_modules/.bin/tsc'), flags, { cwd }).succeeded();
  }
  await new Run(process.execPath, ['mixed.mjs'], { cwd }).succeeded();
}

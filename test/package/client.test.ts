// Checks phxqueue-client. The quick tests unpack its tarball by hand, so they need no registry.
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import * as sdk from '../../src/ts/client.js';
import { startServer } from '../../src/ts/testing.js';
import { Run } from '../cli/phxqueue/fixture.js';
import { fullTest } from '../support/tiers.js';
import { checkTypes, newFolder, newProject, npm, packInto, runReadmeProgram, tool } from './project.js';

const INSTALLED_BYTES_MAX = 5_000_000;
const { devDependencies, version } = JSON.parse(readFileSync('package.json', 'utf8'));
const folder = mkdtempSync(join(tmpdir(), 'phxqueue-client-'));
const tarball = await packInto(folder, 'client');
const unpacked = join(folder, 'node_modules', 'phxqueue-client');
mkdirSync(unpacked, { recursive: true });
await new Run('tar', ['-xzf', tarball, '--strip-components=1', '-C', unpacked]).succeeded();
test.after.always(() => rmSync(folder, { recursive: true }));

test('import, require and a CommonJS-only loader get the exports of phxqueue/client without another package', async (t) => {
  for (const [flag, load] of [
    ['--input-type=module', "await import('phxqueue-client')"],
    ['--input-type=commonjs', "require('phxqueue-client')"],
    ['--no-experimental-require-module', "require('phxqueue-client')"],
  ] as const) {
    const source = `console.log(JSON.stringify(Object.keys(${load}).sort()))`;
    const { json, stderr } = await new Run(process.execPath, [flag, '--eval', source], { cwd: folder }).succeeded();
    t.deepEqual({ json, stderr }, { json: [Object.keys(sdk).sort()], stderr: '' }, flag);
  }
});

test('phxqueue-client/postgres has the outbox and the inbox, and accepts a client of its package', async (t) => {
  const { url, stop } = await startServer();
  t.teardown(stop);
  for (const [flag, load] of [
    ['--input-type=module', 'await import'],
    ['--no-experimental-require-module', 'require'],
  ] as const) {
    const source = `(async () => {
      const [{ connect }, postgres] = [${load}('phxqueue-client'), ${load}('phxqueue-client/postgres')];
      const [client, queues] = [await connect('${url}'), []];
      const tx = { query: async (_, [queue]) => queues.push(queue) };
      await postgres.outbox.send(tx, client.queue('orders'), 1);
      await client.close();
      console.log(JSON.stringify([...Object.keys(postgres).sort(), ...queues]));
    })()`;
    const { json } = await new Run(process.execPath, [flag, '--eval', source], { cwd: folder }).succeeded();
    t.deepEqual(json, [['inbox', 'outbox', 'orders']], flag);
  }
});

test('the package has no script and no dependency, and has the licences of the code that it includes', (t) => {
  const { scripts, dependencies } = JSON.parse(readFileSync(join(unpacked, 'package.json'), 'utf8'));
  t.deepEqual({ scripts, dependencies }, { scripts: undefined, dependencies: {} });
  t.is(readFileSync(join(unpacked, 'LICENSE'), 'utf8'), readFileSync('LICENSE', 'utf8'));
  const bundle = readFileSync(join(unpacked, 'dist/src/commonjs/bundle.cjs'), 'utf8');
  for (const name of ['undici', 'ws'])
    t.true(bundle.includes(readFileSync(`node_modules/${name}/LICENSE`, 'utf8')), name);
});

fullTest("the tarball installs one small package that runs the README's program, and has correct types", async (t) => {
  const project = newProject(t, 'client');
  await npm(project, 'install', '--no-audit', tarball);
  const modules = join(project, 'node_modules');
  t.deepEqual(readdirSync(modules).sort(), ['.package-lock.json', 'phxqueue-client']);
  const sizes = readdirSync(modules, { recursive: true }).map((path) => statSync(join(modules, String(path))).size);
  t.true(sizes.reduce((sum, size) => sum + size) <= INSTALLED_BYTES_MAX);
  const { url, stop } = await startServer();
  t.teardown(stop);
  await runReadmeProgram(t, project, url, 'phxqueue-client');

  const extras = ['@types/node', '@opentelemetry/api'].map((name) => `${name}@${devDependencies[name]}`);
  await npm(project, 'install', '--no-audit', ...extras);
  await checkTypes(project, 'phxqueue-client');
  const source = `require('phxqueue-client/opentelemetry').instrument();
    console.log(require('phxqueue-client').queue_events.send.active);`;
  t.is((await new Run(process.execPath, ['--eval', source], { cwd: project }).succeeded()).stdout, 'true\n');
});

fullTest('publint and Are the Types Wrong accept both packages', async (t) => {
  const cwd = newFolder(t, 'linted');
  await npm('.', 'pack', '--ignore-scripts', '--pack-destination', cwd);
  const programs = join(await tool('linters'), 'node_modules', '.bin');
  for (const file of [tarball, `phxqueue-${version}.tgz`]) {
    await t.notThrowsAsync(new Run(join(programs, 'publint'), ['run', '--strict', file], { cwd }).succeeded());
    await t.notThrowsAsync(new Run(join(programs, 'attw'), [file], { cwd }).succeeded());
  }
});

/** Installs the tarball of phxqueue-client and lints both packages. These tests need a registry. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { startServer } from '../../../../src/ts/testing.js';
import { Run } from '../../../support/processes.js';
import { checkTypes, newFolder, newProject, npm, packInto, runReadmeProgram, tool } from '../project.js';

const INSTALLED_BYTES_MAX = 5_000_000;
const { devDependencies, version } = JSON.parse(readFileSync('package.json', 'utf8'));
const folder = mkdtempSync(join(tmpdir(), 'phxqueue-client-'));
const tarball = await packInto(folder, 'client');
const unpacked = join(folder, 'node_modules', 'phxqueue-client');
mkdirSync(unpacked, { recursive: true });
await new Run('tar', ['-xzf', tarball, '--strip-components=1', '-C', unpacked]).succeeded();
test.after.always(() => rmSync(folder, { recursive: true }));

test.serial(
  "the tarball installs one small package that runs the README's program, and has correct types",
  async (t) => {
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
  },
);

test.serial('publint and Are the Types Wrong accept both packages', async (t) => {
  const cwd = newFolder(t, 'linted');
  await npm('.', 'pack', '--ignore-scripts', '--pack-destination', cwd);
  const programs = join(await tool('linters'), 'node_modules', '.bin');
  for (const file of [tarball, `phxqueue-${version}.tgz`]) {
    await t.notThrowsAsync(new Run(join(programs, 'publint'), ['run', '--strict', file], { cwd }).succeeded());
    await t.notThrowsAsync(new Run(join(programs, 'attw'), [file], { cwd }).succeeded());
  }
});

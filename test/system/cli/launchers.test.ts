// Tests the scripts in bin/ that launch the programs. A server's launcher is a shell script that must `exec` Node.js,
// so that signals sent to its pid reach the server. Its Node.js options must equal NODE_ARGS, with which the test
// harness starts the same server.
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { NODE_ARGS } from '../../../harness/local_cluster.js';
import { checkoutTest } from '../../support/checkout.js';
import { scratchFolder } from '../../support/folders.js';

test('every script starts with /bin/sh or a plain `env node`, because BusyBox has no bash and no `env -S`', (t) => {
  const launchers = readdirSync('bin').flatMap((name) => (name.includes('.') ? [] : `bin/${name}`));
  for (const path of [...launchers, 'log/clear_log.sh', 'data/clear_data.sh']) {
    t.regex(readFileSync(path, 'utf8'), /^#!(\/bin\/sh|\/usr\/bin\/env node)\n/, path);
  }
});

test('the command-line reference has a section for every program', (t) => {
  const page = ['reference', 'from-files'].map((part) => readFileSync(`docs/${part}/cli.md`, 'utf8')).join('');
  for (const name of readdirSync('bin').filter((file) => !file.includes('.')))
    t.true(page.includes(`\n## ${name}\n`), name);
});

for (const [name, node_args] of Object.entries(NODE_ARGS)) {
  test(`${name}_main execs Node.js with NODE_ARGS and the same pid and arguments, even via a symlink`, (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'phxqueue-launcher-'));
    t.teardown(() => rmSync(folder, { recursive: true, force: true }));
    const link = join(folder, 'a link');
    symlinkSync(resolve(`bin/${name}_main`), link);
    const probe = join(folder, 'probe.cjs');
    writeFileSync(probe, 'console.error(JSON.stringify([process.pid, process.execArgv, process.argv.slice(2)]));');
    const args = ['-c', 'two words', '--help'];
    const env = { ...process.env, NODE_OPTIONS: `--require "${probe}"` };
    const { pid, stdout, stderr } = spawnSync(link, args, { env, encoding: 'utf8' });
    t.deepEqual(JSON.parse(stderr), [pid, node_args, args]);
    t.true(stdout.startsWith(`${name}_main, PhxQueue`));
  });
}

/** Copies the launchers beside a program that prints how it was started, and a build that ends with BUILD_STATUS. */
function probeProject(t: ExecutionContext): string {
  const folder = scratchFolder(t);
  for (const path of ['bin', 'package.json', 'scripts/exec_launcher.sh'])
    cpSync(path, join(folder, path), { recursive: true });
  writeFileSync(join(folder, 'scripts/prepare.mjs'), 'process.exit(Number(process.env.BUILD_STATUS));');
  const program = 'export const main = (args) => console.log(JSON.stringify([process.pid, process.execArgv, args]));';
  mkdirSync(join(folder, 'dist/src/ts/cli/phxqueue'), { recursive: true });
  writeFileSync(join(folder, 'dist/src/ts/cli/phxqueue/main.js'), program);
  return folder;
}

test("npm's command keeps its pid, and has the options of bin/phxqueue if Node.js has execve", (t) => {
  const options = { cwd: probeProject(t), encoding: 'utf8' } as const;
  for (const name of ['serve', 'store', 'lock', 'send']) {
    const args = [name, 'two words'];
    const [, node_args] = JSON.parse(spawnSync('bin/phxqueue', args, options).stdout);
    const { pid, stdout, stderr } = spawnSync('bin/phxqueue.mjs', args, options);
    t.deepEqual(JSON.parse(stdout), [pid, 'execve' in process ? node_args : [], args]);
    t.is(stderr, '');
    if (name !== 'send')
      t.true(readFileSync('bin/phxqueue.mjs', 'utf8').includes(`'${name}', '${node_args.join(' ')}'`));
  }
});

for (const shell of ['sh', 'bash']) {
  test(`in npm start, ${shell} replaces itself with the launcher, unless the build fails`, (t) => {
    const cwd = probeProject(t);
    const script = `${JSON.parse(readFileSync('package.json', 'utf8')).scripts.start} 'two words'`;
    const start = (BUILD_STATUS: string) =>
      spawnSync(shell, ['-c', script], { cwd, encoding: 'utf8', env: { ...process.env, BUILD_STATUS } });
    const started = start('0');
    const [pid, node_args, args] = JSON.parse(started.stdout);
    t.deepEqual([pid, args], [started.pid, ['serve', 'two words']]);
    t.true(node_args.includes('--v8-pool-size=1'));
    const { status, stdout } = start('3');
    t.deepEqual([status, stdout], [3, '']);
  });
}

checkoutTest('Git checks the launchers out with LF on every system', (t) => {
  t.regex(spawnSync('git', ['check-attr', 'eol', 'bin/phxqueue'], { encoding: 'utf8' }).stdout, /eol: lf/);
});

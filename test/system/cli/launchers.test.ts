// Tests the scripts in bin/ that launch the programs. A server's launcher is a shell script that must `exec` Node.js,
// so that signals sent to its pid reach the server. Its Node.js options must equal NODE_ARGS, with which the test
// harness starts the same server.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import test from 'ava';
import { NODE_ARGS } from '../../../harness/local_cluster.js';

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

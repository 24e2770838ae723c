import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  existsSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { PidFile } from '../../../src/ts/ops/pid_file.js';

function path(t: ExecutionContext): string {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-pid-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  return join(folder, 'p_main.pid');
}

test('writes the process id, and removes the file on release', (t) => {
  const file = path(t);
  const acquired = PidFile.acquire(file, 'p_main', 'etc/p.conf');
  t.is(readFileSync(file, 'utf8'), `${process.pid}\n`);
  acquired.release();
  t.false(existsSync(file));
});

/** Starts a process with the command line of a server, which keeps `open_file` open. Returns its id. */
async function lookalike(t: ExecutionContext, open_file: string): Promise<number> {
  const descriptor = openSync(open_file, 'a');
  const args = ['-e', 'console.error(); process.stdin.resume()', 'bin/p_main', '-c', 'etc/p.1.conf'];
  const child = spawn(process.execPath, args, { stdio: ['pipe', descriptor, 'pipe'] });
  t.teardown(() => child.kill());
  closeSync(descriptor);
  await once(child.stderr ?? child, 'data');
  return child.pid ?? 0;
}

for (const name of ['p_main.pid', 'p_main.INFO']) {
  test(`refuses to replace the pid file of a running server that has ${name} open`, async (t) => {
    const file = path(t);
    const pid = await lookalike(t, join(dirname(file), name));
    writeFileSync(file, `${pid}\n`);
    t.throws(() => PidFile.acquire(file, 'p_main', './etc/p.1.conf'), {
      code: 'CONFIG',
      message: /is already running as process \d+ .*kill \d+/,
    });
    t.is(readFileSync(file, 'utf8'), `${pid}\n`);
  });
}

test('the same program with another configuration file does not prevent a claim', async (t) => {
  const file = path(t);
  writeFileSync(file, `${await lookalike(t, file)}\n`);
  PidFile.acquire(file, 'p_main', 'etc/p.0.conf');
  t.is(readFileSync(file, 'utf8'), `${process.pid}\n`);
});

test('a stale id that now belongs to a thread does not prevent a claim', async (t) => {
  const file = path(t);
  const pid = await lookalike(t, file);
  const thread = readdirSync(`/proc/${pid}/task`).find((id) => Number(id) !== pid);
  t.truthy(thread);
  writeFileSync(file, `${thread}\n`);
  PidFile.acquire(file, 'p_main', 'etc/p.1.conf');
  t.is(readFileSync(file, 'utf8'), `${process.pid}\n`);
});

test('a stale id that now belongs to the same command in another folder does not prevent a claim', async (t) => {
  const file = path(t);
  writeFileSync(file, `${await lookalike(t, path(t))}\n`);
  PidFile.acquire(file, 'p_main', 'etc/p.1.conf');
  t.is(readFileSync(file, 'utf8'), `${process.pid}\n`);
});

test('replaces a file with a stale id, the id of an unrelated process, or garbage', async (t) => {
  const file = path(t);
  const child = spawn(process.execPath, ['-e', '']);
  await once(child, 'close');
  for (const text of [String(child.pid), String(process.ppid), '1', 'garbage', '', '-1']) {
    writeFileSync(file, text);
    PidFile.acquire(file, 'a program that is not running', '').release();
    t.false(existsSync(file), text);
  }
});

test('release leaves a pid file that another process has overwritten', (t) => {
  const file = path(t);
  const acquired = PidFile.acquire(file, 'p_main', 'etc/p.conf');
  writeFileSync(file, '1\n');
  acquired.release();
  t.true(existsSync(file));
});

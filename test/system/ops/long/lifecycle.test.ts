/** Runs store processes from the command line: options, failed starts, background mode and signals. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import test from 'ava';
import { until } from '../../../support/waiting.js';
import { CONF, folder, isAlive, pidOf, run } from '../lifecycle_setup.js';

test.serial('help and version are printed, and nothing starts', async (t) => {
  for (const option of ['--help', '-h', '-v']) {
    const { code, stdout } = await run(tmpdir(), option);
    t.is(code, 0);
    t.regex(stdout, /^store_main, PhxQueue for Node \d+\.\d+\.\d+: .*\n\nUsage: store_main -c FILE/);
  }
});

test.serial('a new store reports that it is not ready until its peers have started', async (t) => {
  const cwd = await folder(t, 2);
  const log = (): string => readFileSync(join(cwd, 'log/store.0/store_main.INFO'), 'utf8');
  const { stdout } = await run(cwd, ...CONF, '-d');
  const pids = [pidOf(cwd)];
  t.teardown(async () => {
    for (const pid of pids) process.kill(pid, 'SIGTERM');
    await until('the processes are gone', () => !pids.some(isAlive));
  });
  t.regex(stdout, /^store_main has started but is not ready yet \(.+\), process \d+; log: /);
  t.notRegex(log(), /store_main serves/);
  await run(cwd, '-c', 'etc/store_server.1.conf', '-d');
  pids.push(Number(readFileSync(join(cwd, 'log/store.1/store_main.pid'), 'utf8')));
  await until('the store serves', () => log().includes('store_main serves store 1'));
});

test.serial('-d prints the reason if the server fails to start', async (t) => {
  const cwd = await folder(t);
  t.is((await run(cwd, ...CONF, '-d')).code, 0);
  const pid = pidOf(cwd);
  // The second server has another log folder and so another pid file. It fails only when it tries to listen on the same
  // port.
  const conf = readFileSync(join(cwd, CONF[1] ?? ''), 'utf8');
  writeFileSync(join(cwd, 'etc/other.conf'), conf.replaceAll('store.0', 'other'));
  const { code, stderr } = await run(cwd, '-c', 'etc/other.conf', '-d');
  t.is(code, 1);
  t.regex(stderr, /^store_main: .*EADDRINUSE.*\n$/);
  process.kill(pid, 'SIGTERM');
  await until('the process is gone', () => !isAlive(pid));
});

test.serial('SIGINT stops a foreground server with exit code 0', async (t) => {
  const cwd = await folder(t);
  const ended = run(cwd, ...CONF);
  await until('there is a pid file', () => existsSync(join(cwd, 'log/store.0/store_main.pid')));
  const log = (): string => readFileSync(join(cwd, 'log/store.0/store_main.INFO'), 'utf8');
  await until('the store serves', () => log().includes('store_main serves'));
  process.kill(pidOf(cwd), 'SIGINT');
  const { code, stdout } = await ended;
  t.is(code, 0);
  t.regex(stdout, /^store_main serves store 1/m);
});

test.serial('a server keeps running after its output pipes are closed', async (t) => {
  const cwd = await folder(t);
  const child = spawn(process.execPath, [resolve('bin/store_main'), ...CONF], {
    cwd,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  child.stdout.destroy();
  child.stderr.destroy();
  const ended = once(child, 'exit');
  const log = (): string => readFileSync(join(cwd, 'log/store.0/store_main.INFO'), 'utf8');
  await until(
    'the store serves',
    () => existsSync(join(cwd, 'log/store.0/store_main.INFO')) && log().includes('store_main serves'),
  );
  process.kill(pidOf(cwd), 'SIGTERM');
  t.deepEqual(await ended, [0, null]);
  t.notRegex(log(), /EPIPE/);
});

test.serial('warns about a low limit on open files', async (t) => {
  const cwd = await folder(t);
  const shell = spawn(
    'sh',
    ['-c', `ulimit -n 1000 && exec "${process.execPath}" "${resolve('bin/store_main')}" ${CONF.join(' ')}`],
    {
      cwd,
      stdio: 'ignore',
    },
  );
  const path = join(cwd, 'log/store.0/store_main.INFO');
  await until('the store serves', () => existsSync(path) && readFileSync(path, 'utf8').includes('store_main serves'));
  t.regex(readFileSync(path, 'utf8'), /WARNING: open file limit is too low; .*ulimit -n.* limit=1000 needed=4000/);
  shell.kill('SIGTERM');
  await once(shell, 'close');
});

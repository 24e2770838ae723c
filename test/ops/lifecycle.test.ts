/** Runs store processes from the command line: options, failed starts, background mode and signals. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { LocalCluster } from '../../harness/local_cluster.js';
import { fullTest } from '../support/tiers.js';
import { until } from '../support/waiting.js';

const CONF = ['-c', 'etc/store_server.0.conf'];

interface Exited {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** A folder with the configuration of a store. */
async function folder(t: ExecutionContext, stores = 1): Promise<string> {
  const path = mkdtempSync(join(tmpdir(), 'phxqueue-life-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  await LocalCluster.prepare({ folder: path, engine: 'portable', stores });
  return path;
}

async function run(cwd: string, ...args: string[]): Promise<Exited> {
  const child = spawn(process.execPath, [resolve('bin/store_main'), ...args], {
    cwd,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let stdout = '';
  let stderr = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    stdout += text;
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    stderr += text;
  });
  const [code] = await once(child, 'close');
  return { code, stdout, stderr };
}

function pidOf(cwd: string): number {
  return Number(readFileSync(join(cwd, 'log/store.0/store_main.pid'), 'utf8'));
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

fullTest('help and version are printed, and nothing starts', async (t) => {
  for (const option of ['--help', '-h', '-v']) {
    const { code, stdout } = await run(tmpdir(), option);
    t.is(code, 0);
    t.regex(stdout, /^store_main, PhxQueue for Node \d+\.\d+\.\d+: .*\n\nUsage: store_main -c FILE/);
  }
});

test('invalid options print one line to standard error', async (t) => {
  for (const [args, message] of [
    [[], /^store_main: -c\/--conf is required \(see store_main --help\)\n$/],
    [['--nonsense'], /^store_main: Unknown option '--nonsense'.*\n$/],
    [['-c', 'x', '-l', '7'], /^store_main: -l\/--level must be an integer from 0 to 3, not "7".*\n$/],
    [['-c', 'missing.conf'], /^store_main: missing\.conf: no such file; .*\n$/],
  ] as const) {
    const { code, stderr, stdout } = await run(tmpdir(), ...args);
    t.is(code, 1, args.join(' '));
    t.regex(stderr, message);
    t.is(stdout, '');
  }
});

test('-d returns once the server listens, a second instance is refused, and SIGTERM stops the server', async (t) => {
  const cwd = await folder(t);
  // The combined flag -dc also selects background mode, and the child process must not inherit the -d.
  const started = await run(cwd, '-dc', CONF[1] ?? '');
  t.is(started.code, 0, started.stderr);
  t.regex(
    started.stdout,
    /^store_main (serves store 1|has started) .*, process \d+; log: log\/store\.0\/store_main\.INFO\n$/,
  );
  const pid = pidOf(cwd);
  t.true(isAlive(pid));
  t.regex(readFileSync(`/proc/${pid}/cmdline`, 'utf8'), /bin\/store_main\0-c\0etc\/store_server\.0\.conf/);

  const second = await run(cwd, ...CONF, '-d');
  t.is(second.code, 1);
  t.regex(second.stderr, new RegExp(`is already running as process ${pid} .*stop it first: kill ${pid}`));
  t.notRegex(readFileSync(join(cwd, 'log/store.0/store_main.INFO'), 'utf8'), /FATAL/);

  process.kill(pid, 'SIGTERM');
  await until('the process is gone', () => !isAlive(pid));
  t.false(existsSync(join(cwd, 'log/store.0/store_main.pid')));
  t.is(readFileSync(join(cwd, 'log/store.0/store_main.stderr'), 'utf8').split('is already running').length, 2);
  t.regex(readFileSync(join(cwd, 'log/store.0/store_main.INFO'), 'utf8'), /INFO: server stopped program=store_main\n$/);
});

fullTest('a new store reports that it is not ready until its peers have started', async (t) => {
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

fullTest('-d prints the reason if the server fails to start', async (t) => {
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

fullTest('SIGINT stops a foreground server with exit code 0', async (t) => {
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

fullTest('a server keeps running after its output pipes are closed', async (t) => {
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

fullTest('warns about a low limit on open files', async (t) => {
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

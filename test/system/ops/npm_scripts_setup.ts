/** What npm_scripts.test.ts shares with its long cases. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { LocalCluster } from '../../../harness/local_cluster.js';
import { until } from '../../support/waiting.js';

interface Started {
  readonly npm_pid: number;
  /** Resolves to npm's exit code and signal. */
  readonly exited: Promise<unknown[]>;
  readonly log: () => string;
}

/** Runs `npm run SERVER` in its own process group, as a terminal does, and waits until the server has started. */
export async function npmRun(t: ExecutionContext, server: string, shell: string): Promise<Started> {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-npm-'));
  await LocalCluster.prepare({ folder, engine: 'portable', stores: 1, consumers: 1, locks: 1, schedulers: 1 });
  copyFileSync('package.json', join(folder, 'package.json'));
  symlinkSync(resolve('bin'), join(folder, 'bin'));
  const args = ['run', server, `--script-shell=${shell}`, '--no-update-notifier'];
  const npm = spawn('npm', [...args, '--', '-c', `etc/${server}_server.0.conf`], {
    cwd: folder,
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(npm, 'spawn');
  const npm_pid = Number(npm.pid);
  t.teardown(() => {
    // An orphan still holds the pipe open.
    if (!npm.stdout.closed) spawn('sh', ['-c', `kill -KILL -${npm_pid}`], { stdio: 'ignore' });
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  let output = '';
  npm.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
  });
  const exited = once(npm, 'exit');
  await until('the server has started', () => output.includes('; log: '));
  const path = join(folder, 'log', `${server}.0`, `${server}_main.INFO`);
  return { npm_pid, exited, log: () => (existsSync(path) ? readFileSync(path, 'utf8') : '') };
}

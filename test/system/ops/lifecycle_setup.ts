/** What lifecycle.test.ts shares with its long cases. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { LocalCluster } from '../../../harness/local_cluster.js';

/** The arguments that select the first store's configuration. */
export const CONF = ['-c', 'etc/store_server.0.conf'];

interface Exited {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** A folder with the configuration of a store. */
export async function folder(t: ExecutionContext, stores = 1): Promise<string> {
  const path = mkdtempSync(join(tmpdir(), 'phxqueue-life-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  await LocalCluster.prepare({ folder: path, engine: 'portable', stores });
  return path;
}

/** Runs `store_main` to its end. */
export async function run(cwd: string, ...args: string[]): Promise<Exited> {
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

/** Reads the first store's pid file. */
export function pidOf(cwd: string): number {
  return Number(readFileSync(join(cwd, 'log/store.0/store_main.pid'), 'utf8'));
}

/** Whether a process exists. */
export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

/**
 * Runs appender.ts, a child process that appends to a log, under strace, which fails a chosen system call or kills the
 * process at it.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import type { EngineName } from '../../../wal/fixture.js';

const APPENDER = fileURLToPath(new URL('./appender.js', import.meta.url));

/** Returns why strace cannot be used on this machine, or null if it can. */
export function straceUnavailableReason(): string | null {
  const { status, error, stderr } = spawnSync('strace', ['-f', '-e', 'inject=fsync:error=EIO', 'true'], {
    encoding: 'utf8',
  });
  if (error !== undefined) return `strace cannot be run: ${error.message}`;
  return status === 0 ? null : `strace may not trace: ${stderr.trim().split('\n').at(-1)}`;
}

/** A fault that strace injects. */
export interface Injection {
  readonly syscalls: readonly string[];
  /** `signal=KILL` or `error=EIO`. */
  readonly what: string;
  /** The occurrence of the system call that is hit, counted from 1. */
  readonly when: number;
}

/** The result of one appender process. */
export interface AppenderRun {
  /** Numbers of the appends that were reported durable. */
  readonly reported: readonly number[];
  /** Whether the fault was injected. */
  readonly reached: boolean;
  readonly code: number | null;
  readonly signal: string | null;
  readonly stderr: string;
}

/** The appender's arguments. */
export interface AppenderOptions {
  readonly engine: EngineName;
  readonly folder: string;
  readonly first: number;
  readonly count: number;
  readonly segment_bytes: number;
}

/**
 * Runs the appender with one injected fault. strace counts calls per thread, so libuv's pool is limited to one thread.
 * The native engine's threads are counted separately, and the fault hits the first thread that reaches the count.
 */
export async function appendUnderStrace(
  { engine, folder, first, count, segment_bytes }: AppenderOptions,
  { syscalls, what, when }: Injection,
  trace_path: string,
): Promise<AppenderRun> {
  const set = syscalls.join(',');
  // Do not add --seccomp-bpf: with it, strace 6.1 injects a signal only at the first call.
  const strace = ['-f', '-qq', '-o', trace_path];
  const inject = ['-e', `trace=${set}`, '-e', `inject=${set}:${what}:when=${when}`];
  const appender = [process.execPath, APPENDER, engine, folder, first, count, segment_bytes].map(String);
  const child = spawn('strace', [...strace, ...inject, ...appender], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, UV_THREADPOOL_SIZE: '1' },
  });
  const exited = once(child, 'exit');
  const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr)]);
  await exited;
  // strace exits with the exit code or signal of the traced process.
  const { exitCode: code, signalCode: signal } = child;
  const reached = what.startsWith('signal')
    ? signal === 'SIGKILL'
    : /\(INJECTED\)/.test(readFileSync(trace_path, 'utf8'));
  const reported = stdout.split('\n').filter((line) => /^\d+$/.test(line));
  return { reported: reported.map(Number), reached, code, signal, stderr };
}

/** Helpers for the tests of `wal_tool`: they run the program, create logs, and detect changes to a folder. */
import { spawn } from 'node:child_process';
import { lstatSync, readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';
import { walTool as main } from '../../../src/ts/cli/wal_tool.js';
import type { LogRecord } from '../../../src/ts/wal/engine.js';
import { append, filesOf, folderInMemory, open, putFiles } from '../../wal/fixture.js';

export const SEGMENT_HEADER_BYTES = 4096;

/** The exit code and output of a program. */
export interface Run {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
  readonly lines: readonly string[];
}

/** The path of the executable. */
export const PROGRAM = resolve('bin/wal_tool');

/** Runs the program in this process, which is much faster than spawning it. */
export async function walTool(...args: string[]): Promise<Run> {
  const output = new PassThrough();
  const written = text(output);
  let stderr = '';
  const status = await main(args, output, (line) => {
    stderr += `${line}\n`;
  });
  output.end();
  const stdout = await written;
  return { status, stdout, stderr, lines: linesOf(stdout) };
}

/** Runs the program as a child process, so that this process can keep writing to the log. */
export function startWalTool(...args: string[]): Promise<Run> {
  return runToEnd(process.execPath, [PROGRAM, ...args]);
}

function linesOf(stdout: string): readonly string[] {
  return stdout.split('\n').slice(0, -1);
}

/** Spawns a command and collects its output. */
export function runToEnd(command: string, args: readonly string[]): Promise<Run> {
  return new Promise((done, reject) => {
    const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'] });
    const output = { stdout: '', stderr: '' };
    for (const name of ['stdout', 'stderr'] as const) {
      child[name].setEncoding('utf8').on('data', (text: string) => {
        output[name] += text;
      });
    }
    child.once('error', reject);
    child.once('close', (status) => done({ status, ...output, lines: linesOf(output.stdout) }));
  });
}

/** Creates a cleanly closed log, with one append for each list of records. Resolves to its folder. */
export async function closedLog(
  t: ExecutionContext,
  appends: LogRecord[][],
  segment_bytes = 64 * 1024,
): Promise<string> {
  const folder = join(folderInMemory(t), 'log');
  const log = await open(t, 'portable', folder, { segment_bytes });
  for (const records of appends) await append(log, ...records);
  // Wait for the log's background work, such as preparing the next segment file, so that the files are predictable.
  await log.settled();
  await log.close();
  return folder;
}

/**
 * Like `closedLog`, but returns a copy of the files that is taken before the log is closed. As after a kill, the log's
 * marks file, which records how far the log is durable, does not cover the last records yet.
 */
export async function killedLog(
  t: ExecutionContext,
  appends: LogRecord[][],
  segment_bytes = 64 * 1024,
): Promise<string> {
  const folder = join(folderInMemory(t), 'log');
  const log = await open(t, 'portable', folder, { segment_bytes });
  // Let the background work that follows opening finish, so that no file is being created during the copy.
  await log.settled();
  for (const records of appends) await append(log, ...records);
  const killed = putFiles(join(folderInMemory(t), 'killed'), filesOf(folder));
  await log.close();
  return killed;
}

/** Captures the contents and metadata of a folder and its files, so that a comparison detects any write. */
function folderState(folder: string): unknown {
  const files = readdirSync(folder)
    .sort()
    .map((name) => {
      const path = join(folder, name);
      const { mode, size, ino, mtimeNs, ctimeNs } = lstatSync(path, { bigint: true });
      const bytes = lstatSync(path).isFile() ? readFileSync(path, 'latin1') : '';
      return { name, mode, size, ino, mtimeNs, ctimeNs, bytes };
    });
  const { mtimeNs, ctimeNs } = lstatSync(folder, { bigint: true });
  return { files, mtimeNs, ctimeNs };
}

const READ_ONLY_COMMANDS = [['inspect'], ['inspect', '--json'], ['verify'], ['verify', '--json'], ['dump'], ['repair']];

/** Runs every read-only command and asserts that it changes nothing. Resolves to the runs, keyed by their arguments. */
export async function runReadOnlyCommands(t: ExecutionContext, folder: string): Promise<Map<string, Run>> {
  const before = folderState(folder);
  const runs = new Map<string, Run>();
  for (const [command = '', ...options] of READ_ONLY_COMMANDS) {
    const run = await walTool(command, folder, ...options);
    t.deepEqual(folderState(folder), before, `${command} changes nothing`);
    runs.set([command, ...options].join(' '), run);
  }
  return runs;
}

/** Flips one bit of the byte at an offset. */
export function flipBit(bytes: Buffer, at: number): void {
  bytes[at] = (bytes[at] ?? 0) ^ 0x04;
}

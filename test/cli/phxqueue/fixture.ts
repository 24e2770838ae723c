/** Runs bin/phxqueue as a child process. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { until } from '../../support/waiting.js';

export const PHXQUEUE = resolve('bin/phxqueue');

export interface RunOptions {
  readonly env?: NodeJS.ProcessEnv;
  readonly cwd?: string;
  /** Null leaves standard input open. */
  readonly input?: string | Buffer | null;
}

/** A child process and its output so far. It sees none of the developer's own PHXQUEUE_ settings. */
export class Run {
  readonly child: ChildProcessWithoutNullStreams;
  bytes = Buffer.alloc(0);
  stderr = '';
  status: number | null = null;
  readonly #closed: Promise<unknown>;

  constructor(command: string, args: readonly string[], { env = {}, cwd, input = '' }: RunOptions = {}) {
    const inherited = Object.entries(process.env).filter(([name]) => !/^(?:PHXQUEUE_|npm_(?!config_))/.test(name));
    this.child = spawn(command, args, { cwd, env: { ...Object.fromEntries(inherited), ...env } });
    this.#closed = once(this.child, 'close');
    this.child.stdout.on('data', (chunk) => {
      this.bytes = Buffer.concat([this.bytes, chunk]);
    });
    this.child.stderr.setEncoding('utf8').on('data', (text) => {
      this.stderr += text;
    });
    // A command may fail before it has read its input.
    this.child.stdin.on('error', () => {});
    if (input !== null) this.child.stdin.end(input);
  }

  get stdout(): string {
    return this.bytes.toString();
  }

  /** The output as one JSON value per line. */
  get json() {
    return this.stdout.split('\n').flatMap((line) => (line === '' ? [] : [JSON.parse(line)]));
  }

  async prints(text: string): Promise<void> {
    await until(`the command prints ${text}`, () => this.stdout.includes(text) || this.child.exitCode !== null);
    if (!this.stdout.includes(text)) throw new Error(`the command has ended:\n${this.stdout}${this.stderr}`);
  }

  async ended(): Promise<this> {
    await this.#closed;
    this.status = this.child.exitCode;
    return this;
  }

  async succeeded(): Promise<this> {
    await this.ended();
    if (this.status === 0) return this;
    throw new Error(`${this.child.spawnargs.join(' ')} ended with ${this.status}:\n${this.stdout}${this.stderr}`);
  }
}

/** Returns a folder that is deleted after the test. */
export function scratchFolder(t: ExecutionContext): string {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-cli-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

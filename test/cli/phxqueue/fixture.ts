/** Runs bin/phxqueue as a child process. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';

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
    // Node.js parses these certificates at every start, which costs more than most commands. Only npm needs them.
    if (command !== 'npm') env = { NODE_EXTRA_CA_CERTS: undefined, ...env };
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

  /** Resolves once the output has the text. Rejects if the command ends first. */
  async prints(text: string): Promise<void> {
    let has_ended = false;
    const ended = this.#closed.then(() => {
      has_ended = true;
    });
    while (!this.stdout.includes(text)) {
      if (has_ended) throw new Error(`the command has ended:\n${this.stdout}${this.stderr}`);
      await Promise.race([once(this.child.stdout, 'data'), ended]);
    }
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

/** Makes a group's next message a dead letter, as a failing worker would. */
export async function failNextMessage(url: string, queue: string, group: string): Promise<void> {
  const transport = new Transport(url);
  const path = `/v1/queues/${queue}`;
  const reply = await transport.request<{ messages: { receipt: string }[] }>('POST', `${path}/receive`, {
    body: { group },
  });
  const receipts = reply.messages.map(({ receipt }) => receipt);
  await transport.request('POST', `${path}/nack`, { body: { receipts, dead: true, reason: 'card declined' } });
  transport.close();
}

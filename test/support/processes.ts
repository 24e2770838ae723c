/** The setup with real processes: programs and clusters. Programs outside AVA use it too. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { ServeCluster, type ServeClusterOptions } from '../../harness/serve_cluster.js';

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
  async prints(text: string, stream: 'stdout' | 'stderr' = 'stdout'): Promise<void> {
    let has_ended = false;
    const ended = this.#closed.then(() => {
      has_ended = true;
    });
    while (!this[stream].includes(text)) {
      if (has_ended) throw new Error(`the command has ended:\n${this.stdout}${this.stderr}`);
      await Promise.race([once(this.child[stream], 'data'), ended]);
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

/** A failed test shows this much of each node's log. */
const LOG_LINES = 30;

/** Starts nodes that are killed after the test. With `nodes: 0`, the test starts them itself. */
export async function startCluster(t: ExecutionContext, options: ServeClusterOptions = {}): Promise<ServeCluster> {
  const cluster = await ServeCluster.start(options);
  t.teardown(() => {
    for (const { url, output } of t.passed ? [] : cluster.nodes) t.log([url, ...output.slice(-LOG_LINES)].join('\n'));
    return cluster.close();
  });
  return cluster;
}

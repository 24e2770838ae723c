import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { PhxError } from '../src/ts/errors.js';

/** How long a server may take to stop gracefully before it is killed, in milliseconds. */
const STOP_WITHIN_MS = 15_000;
/** How many of the last characters of a server's standard error are kept. */
const ERROR_TEXT_MAX = 4_000;

/**
 * The environment with which a program first runs the code that these Node.js options preload. Under `npm test` the
 * program still starts from its bundle, so that code may patch globals and Node.js's modules, but no others.
 */
export function withPreloads(options: string): Record<string, string> {
  return { NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} ${options}`, TEST_PRELOAD_ALLOWS_BUNDLE: '1' };
}

/** Options of a `ServerProcess`. */
export interface ServerProcessOptions {
  readonly name: string;
  /** Path of the launcher in bin/. */
  readonly launcher: string;
  /** Path of the server's configuration file, relative to `folder`. */
  readonly conf: string;
  /** Working directory. */
  readonly folder: string;
  /** Options for Node.js. */
  readonly node_args?: readonly string[];
  /** Receives each line that the server prints. */
  readonly onLine?: (line: string) => void;
}

/** A server that runs as a child process and can be stopped, killed, paused and started again. */
export class ServerProcess {
  readonly name: string;
  readonly #options: ServerProcessOptions;
  #child: ChildProcess | null = null;
  #closed: Promise<unknown> = Promise.resolve();
  #error_text = '';
  #exit = '';

  constructor(options: ServerProcessOptions) {
    this.name = options.name;
    this.#options = options;
  }

  get running(): boolean {
    return this.#child !== null;
  }

  get pid(): number | null {
    return this.#child?.pid ?? null;
  }

  /**
   * Spawns the process with the extra `args`, and does not wait until it is ready. Throws PhxError CONFIG if the
   * process is already running.
   */
  start(args: readonly string[] = []): void {
    if (this.#child !== null) throw new PhxError('CONFIG', `${this.name} is already running`);
    const { launcher, conf, folder, node_args = [], onLine } = this.#options;
    const child = spawn(process.execPath, [...node_args, launcher, '-c', conf, ...args], {
      cwd: folder,
      stdio: ['ignore', onLine === undefined ? 'ignore' : 'pipe', 'pipe'],
    });
    this.#child = child;
    this.#error_text = '';
    child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.#error_text = (this.#error_text + text).slice(-ERROR_TEXT_MAX);
    });
    if (child.stdout !== null && onLine !== undefined) createInterface({ input: child.stdout }).on('line', onLine);
    child.once('exit', (code, signal) => {
      this.#exit = signal === null ? `exit code ${code}` : `signal ${signal}`;
      this.#child = null;
    });
    this.#closed = once(child, 'close');
  }

  /** Sends a signal; does nothing if the process is gone. */
  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal);
  }

  /** Kills the process with SIGKILL, and waits until it has exited. */
  async kill(): Promise<void> {
    this.signal('SIGKILL');
    await this.#closed;
  }

  /** Stops the process gracefully and waits until it is gone. */
  async stop(): Promise<void> {
    const child = this.#child;
    if (child === null) return;
    // A process that was paused with SIGSTOP handles SIGTERM only after SIGCONT.
    child.kill('SIGCONT');
    child.kill('SIGTERM');
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_WITHIN_MS);
    await this.#closed;
    clearTimeout(timer);
  }

  /** Waits for the exit, and returns the exit code or signal with the end of the standard error. */
  async describeExit(): Promise<string> {
    await this.#closed;
    return [this.#exit, this.#error_text.trim()].filter((text) => text !== '').join(': ');
  }
}

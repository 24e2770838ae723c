/** Runs the programs of examples/shop and a relay, and restarts each one that ends, as a supervisor would. */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { PHXQUEUE } from './serve_cluster.js';

const RESTART_MS = 500;

/** Options of {@link startShop}. */
export interface ShopOptions {
  readonly postgres_url: string;
  readonly queue_urls: readonly string[];
  /** The port of the web server. */
  readonly port: number;
  /** Receives each line that a program prints. */
  readonly onLine: (program: string, line: string) => void;
}

/** A program that is started again whenever it ends. */
export class SupervisedProgram {
  readonly #spawn: () => ChildProcess;
  #child: ChildProcess | undefined;
  #timer: NodeJS.Timeout | undefined;
  #is_wanted = false;

  constructor(spawnChild: () => ChildProcess) {
    this.#spawn = spawnChild;
  }

  start(): this {
    this.#is_wanted = true;
    process.once('exit', this.kill);
    this.#child = this.#spawn().once('exit', () => {
      process.off('exit', this.kill);
      this.#child = undefined;
      if (this.#is_wanted) this.#timer = setTimeout(() => this.start(), RESTART_MS);
    });
    return this;
  }

  /** Kills the present process with SIGKILL. */
  readonly kill = (): void => void this.#child?.kill('SIGKILL');

  /** Kills the program, and keeps it down until the next `start`. */
  async stop(): Promise<void> {
    this.#is_wanted = false;
    clearTimeout(this.#timer);
    this.kill();
    if (this.#child !== undefined) await once(this.#child, 'exit');
  }
}

/** Starts the three programs, and does not wait until they are ready. */
export function startShop(options: ShopOptions): Record<'web' | 'workers' | 'relay', SupervisedProgram> {
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('PHXQUEUE_'));
  const env = {
    ...Object.fromEntries(inherited),
    PHXQUEUE_POSTGRES_URL: options.postgres_url,
    PHXQUEUE_URL: options.queue_urls.join(),
    PORT: String(options.port),
    WEBHOOK_SECRET: `whsec_${randomBytes(24).toString('base64')}`,
  };
  const supervise = (name: string, command: string, ...args: string[]): SupervisedProgram =>
    new SupervisedProgram(() => {
      const child = spawn(command, args, { env, stdio: ['ignore', 'pipe', 'pipe'] });
      for (const input of [child.stdout, child.stderr]) {
        createInterface({ input }).on('line', (line) => options.onLine(name, line));
      }
      return child;
    }).start();
  const example = (name: string): SupervisedProgram =>
    supervise(name, process.execPath, fileURLToPath(new URL(`../examples/shop/${name}.js`, import.meta.url)));
  return {
    web: example('web'),
    workers: example('workers'),
    relay: supervise('relay', PHXQUEUE, 'relay', '--log-format', 'text'),
  };
}

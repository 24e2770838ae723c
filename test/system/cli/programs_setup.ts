/** What programs.test.ts shares with its long cases. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import { CONSUMER_PORT, type Deployment } from '../../support/deployment.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** Runs a program from bin/ as a child process, and lets a test wait for its output. */
export class Program {
  readonly child: ChildProcess;
  output = '';
  errors = '';
  readonly #closed: Promise<unknown[]>;
  readonly #watchers = new Set<() => void>();

  constructor(t: ExecutionContext, name: string, args: readonly string[], cwd: string) {
    this.child = spawn(process.execPath, [resolve('bin', name), ...args], { cwd, stdio: ['ignore', 'pipe', 'pipe'] });
    this.#closed = once(this.child, 'close');
    this.child.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.output += text;
      for (const check of [...this.#watchers]) check();
    });
    this.child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.errors += text;
    });
    t.teardown(() => this.child.kill('SIGKILL'));
  }

  match(pattern: RegExp): Promise<RegExpExecArray> {
    return new Promise((resolveMatch, reject) => {
      const onTimeout = (): void => reject(new Error(`no ${pattern} in:\n${this.output}\n${this.errors}`));
      const timer = setTimeout(onTimeout, TEST_TIMEOUT_MS);
      const check = (): void => {
        const found = pattern.exec(this.output);
        if (found === null) return;
        clearTimeout(timer);
        this.#watchers.delete(check);
        resolveMatch(found);
      };
      this.#watchers.add(check);
      check();
    });
  }

  /** Resolves once every process that shares the output pipes has ended. The exit code is null after a signal. */
  async exitCode(): Promise<unknown> {
    const [code] = await this.#closed;
    return code;
  }
}

/** Configures and starts `consumer_main`. */
export function consumerMain(t: ExecutionContext, { folder, global_config_path }: Deployment): Program {
  const conf = {
    consumer: {
      ip: '127.0.0.1',
      port: CONSUMER_PORT,
      topic: 'test',
      nproc: 2,
      phxqueue_global_config_path: global_config_path,
    },
    log: { path: './log' },
    admin: { port: 0 },
  };
  writeFileSync(join(folder, 'consumer.conf'), JSON.stringify(conf));
  return new Program(t, 'consumer_main', ['-c', 'consumer.conf'], folder);
}

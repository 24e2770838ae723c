import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { assert } from '../../src/ts/errors.js';
import { type Command, hasMetrics, type Metrics } from './command.js';

const WORKER = fileURLToPath(new URL('./worker.js', import.meta.url));

/** A worker process with one log. Separate processes keep one engine's garbage from affecting the other. */
export class MeasuredProcess {
  readonly #child: ChildProcess;

  constructor(profile: string | null) {
    const profiling = profile === null ? [] : ['--cpu-prof', `--cpu-prof-dir=${profile}`];
    this.#child = fork(WORKER, [], { execArgv: ['--expose-gc', ...profiling], serialization: 'advanced' });
  }

  /** Sends a command, and resolves to the metrics named in `keys`. Rejects if the command fails or the worker exits. */
  async ask<K extends string>(command: Command, keys: readonly K[] = []): Promise<Metrics<K>> {
    const ended = new AbortController();
    const onExit = (): void => ended.abort(new Error(`the worker exited during ${command.task}`));
    this.#child.once('exit', onExit);
    try {
      const answer = once(this.#child, 'message', { signal: ended.signal });
      this.#child.send(command);
      const [message] = await answer;
      return metricsIn(message, command, keys);
    } finally {
      this.#child.off('exit', onExit);
    }
  }

  async end(): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return;
    const exited = once(this.#child, 'exit');
    this.#child.disconnect();
    await exited;
  }
}

function metricsIn<K extends string>(message: unknown, command: Command, keys: readonly K[]): Metrics<K> {
  assert(typeof message === 'object' && message !== null, 'the worker replies with an object');
  if ('failure' in message) throw new Error(`${command.task} failed: ${String(message.failure)}`);
  const metrics = 'metrics' in message ? message.metrics : null;
  assert(hasMetrics(metrics, keys), `${command.task} returns the expected metrics`);
  return metrics;
}

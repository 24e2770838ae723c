/** Test fixtures for a consumer with real worker processes, against fake in-memory stores. */
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { Consumer, type ConsumerOptions } from '../../src/ts/consumer/consumer.js';
import { CONSUMER_PORT, type Deployment, type DeploymentOptions, deploy, fastPollingQueue } from './deployment.js';
import { TEST_TIMEOUT_MS } from './waiting.js';

const STALL_ONCE = new URL('./handlers/stall_once.js', import.meta.url);

/** Collects a consumer's log lines, and lets a test wait for one. */
export class Lines {
  readonly all: string[] = [];
  readonly #watchers = new Set<() => void>();

  add(line: string): void {
    this.all.push(line);
    for (const check of [...this.#watchers]) check();
  }

  /** Resolves with the first matching line, as soon as there is one. */
  match(pattern: RegExp): Promise<RegExpExecArray> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => reject(new Error(`no line ${pattern} in:\n${this.all.join('\n')}`)),
        TEST_TIMEOUT_MS,
      );
      const check = (): void => {
        for (const line of this.all) {
          const found = pattern.exec(line);
          if (found === null) continue;
          clearTimeout(timer);
          this.#watchers.delete(check);
          resolve(found);
          return;
        }
      };
      this.#watchers.add(check);
      check();
    });
  }
}

/** A deployment with a running consumer and its log. */
export interface WorkerFixture extends Deployment {
  readonly consumer: Consumer;
  readonly lines: Lines;
}

/** Starts a consumer with worker processes. It is stopped when the test ends. */
export async function startWorkers(
  t: ExecutionContext,
  options: Partial<ConsumerOptions> = {},
  deployment: DeploymentOptions = { queue_infos: [fastPollingQueue(1, '0-2')] },
): Promise<WorkerFixture> {
  const deployed = await deploy(t, deployment);
  const lines = new Lines();
  const consumer = new Consumer({
    global_config_path: deployed.global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handler_modules: { 1: STALL_ONCE },
    nproc: 2,
    dead_letter_path: join(deployed.folder, 'dead_letters.jsonl'),
    grace_ms: 5_000,
    log: (level, line) => lines.add(`${level}: ${line}`),
    ...options,
  });
  t.teardown(() => consumer.stop());
  consumer.start();
  return { ...deployed, consumer, lines };
}

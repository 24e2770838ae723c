/** Runs workers and consumers as processes, and records their jobs. */
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import type { ExecutionContext } from 'ava';
import { PYTHON } from '../../../harness/python.js';
import type { Queue } from '../../../src/ts/index.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { type Deployment, endProcess, type FileDeployment, POLL_MS } from './deployment.js';
import { QUEUE, type Send } from './senders.js';

const COMMANDS = {
  node: [process.execPath, fileURLToPath(new URL('./worker_program.js', import.meta.url))],
  python: [PYTHON, resolve('test/system/operation/worker_program.py')],
} as const;

/** How a worker runs its jobs. A `Consumer` has this concurrency for each queue, and ignores `prefetch`. */
export interface JobOptions {
  readonly concurrency: number;
  readonly job_ms: number;
  readonly prefetch?: number;
}

/** The argument of a worker's program. */
export type WorkerPlan = JobOptions &
  ({ urls: readonly string[]; queue: string } | { global_config_path: string; port: number });

/** One call of a handler. */
export interface Job {
  readonly body: string;
  readonly attempt: number;
  /** The jobs that ran in the process when this one started, including itself. */
  readonly running: number;
  readonly started_ms: number;
  /** Infinity until the handler returns. */
  ended_ms: number;
}

/** A worker or a consumer. It is killed after the test. */
export class WorkerProcess {
  /** In the order of their starts. */
  readonly jobs: Job[] = [];
  running = 0;
  readonly #run: Run;

  constructor(t: ExecutionContext, language: 'node' | 'python', plan: WorkerPlan) {
    const [command, program] = COMMANDS[language];
    this.#run = new Run(command, [program, JSON.stringify(plan)]);
    createInterface({ input: this.#run.child.stdout }).on('line', (line) => this.#record(line));
    t.teardown(async () => {
      if (!t.passed) t.log(`a ${language} worker started ${this.jobs.length} jobs\n${this.#run.stderr}`);
      await this.kill();
    });
  }

  /** Stops the process with SIGTERM, and resolves to its exit status. */
  stop(): Promise<number | null> {
    return endProcess(this.#run, 'SIGTERM');
  }

  async kill(): Promise<void> {
    await endProcess(this.#run, 'SIGKILL');
  }

  #record(line: string): void {
    if (!line.startsWith('["')) return;
    const [event, body, attempt]: [string, string, number] = JSON.parse(line);
    if (event === 'start') {
      this.running += 1;
      this.jobs.push({ body, attempt, running: this.running, started_ms: performance.now(), ended_ms: Infinity });
      return;
    }
    this.running -= 1;
    const job = this.jobs.find((started) => started.body === body && started.ended_ms === Infinity);
    if (job !== undefined) job.ended_ms = performance.now();
  }
}

/** Starts a worker of the named queue. */
export function startWorker(
  t: ExecutionContext,
  language: 'node' | 'python',
  { urls }: Deployment,
  options: JobOptions,
): WorkerProcess {
  return new WorkerProcess(t, language, { urls, queue: QUEUE, ...options });
}

/** Starts the configured `Consumer` of a deployment from files. */
export function startConsumer(t: ExecutionContext, deployment: FileDeployment, options: JobOptions): WorkerProcess {
  const { global_config_path, consumer_port: port } = deployment;
  return new WorkerProcess(t, 'node', { global_config_path, port, ...options });
}

/** Waits until the queue's group counts at least `count` workers. */
export function workersWait(queue: Queue<string>, count: number): Promise<void> {
  return until(`${count} workers wait`, async () => ((await queue.group().info()).workers ?? 0) >= count, POLL_MS);
}

/** Waits until the workers have finished each sent message, asserts that none ran twice, and resolves to the jobs. */
export async function assertHandledOnce(
  t: ExecutionContext,
  workers: readonly WorkerProcess[],
  sends: readonly Pick<Send, 'body'>[],
): Promise<Job[]> {
  const allJobs = (): Job[] => workers.flatMap(({ jobs }) => jobs);
  await until('every message is handled', () => {
    const finished = new Set(allJobs().flatMap(({ body, ended_ms }) => (ended_ms === Infinity ? [] : [body])));
    return sends.every(({ body }) => finished.has(body));
  });
  const bodies = allJobs().map(({ body }) => body);
  t.deepEqual(
    bodies.filter((body, index) => bodies.indexOf(body) !== index),
    [],
    'no job runs twice',
  );
  return allJobs();
}

/**
 * Handler modules run in worker processes, so that they can use several cores and be replaced when they hang or crash.
 * `WorkerPool` runs in the parent and supervises the workers, whose entry point is worker.ts.
 */

import { type ChildProcess, fork } from 'node:child_process';
import type { LogFields, Logger } from '../../common/diagnostics/logger.js';
import { Backoff, type BackoffLimits } from '../../common/time/backoff.js';
import { startTimer } from '../../common/time/timers.js';
import type { AssignedQueue, QueueStatus } from '../assigned_queue.js';
import { consumer_events } from '../events.js';
import { STOP_MARGIN_MS } from '../runtime.js';
import type { ConsumerStats } from '../stats.js';
import { workerLaunch } from './worker_launch.js';
import {
  type ConfigTexts,
  isFromWorker,
  type SavedCrash,
  type ToWorker,
  type WorkerSettings,
} from './worker_messages.js';

/** Backoff for replacing a worker that exited. */
const WORKER_RESTART: BackoffLimits = { first_ms: 100, longest_ms: 5_000 };

/** A worker that has lived this long resets the restart backoff. */
const WORKER_STABLE_MS = 10_000;

/** How long after its grace a stopping worker may take to exit before it is killed. */
const WORKER_EXIT_MS = STOP_MARGIN_MS + 500;

/**
 * How long a worker may take to start, and again to import its handler modules. The limit doubles with each consecutive
 * worker that exceeds it, so that a module that is merely slow eventually loads.
 */
const WORKER_START_MS = 60_000;

/** How often the pool checks for unresponsive workers. */
const SILENCE_CHECK_MS = 250;

/** Settings and dependencies of a `WorkerPool`. */
export interface WorkerPoolOptions {
  /** The compiled module that a worker process runs. */
  readonly entry: URL;
  readonly settings: WorkerSettings;
  /** A worker that sends nothing for this long is killed, because its event loop is blocked. 0 disables the check. */
  readonly silence_max_ms: number;
  /** Receives the log of the pool and of all workers. */
  readonly logger: Logger;
  /** Receives each worker's stats since its previous report. */
  readonly onStats: (report: ConsumerStats) => void;
}

/** One slot of the pool: some of the queues, and the process that currently serves it. */
class Worker {
  readonly #index: number;
  readonly #options: WorkerPoolOptions;
  readonly #backoff = new Backoff(WORKER_RESTART);
  #queues: readonly AssignedQueue[];
  #config: ConfigTexts;
  #child: ChildProcess | undefined;
  #restart_timer: NodeJS.Timeout | undefined;
  #ready = false;
  #start_failure: string | null = null;
  #progress: readonly QueueStatus[] = [];
  #stopping = false;
  #exited: Promise<void> = Promise.resolve();
  #last_message_ms = 0;
  /** When the current startup phase began, and its time limit before doubling. */
  #start_step = { since_ms: 0, limit_ms: WORKER_START_MS };
  /** Number of consecutive processes that were killed because they started too slowly. */
  #slow_starts = 0;
  #killed = false;
  /**
   * By queue key: which items were in flight when earlier processes died. The next process uses these crash histories
   * to find an item that causes the crashes.
   */
  #crashes: Record<string, readonly SavedCrash[]> = {};

  constructor(index: number, options: WorkerPoolOptions, queues: readonly AssignedQueue[], config: ConfigTexts) {
    this.#index = index;
    this.#options = options;
    this.#queues = queues;
    this.#config = config;
    this.#start();
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  /** The last reported state of the worker's queues. Empty while no process serves them. */
  get progress(): readonly QueueStatus[] {
    return this.#progress;
  }

  /** Whether a process is serving the queues. */
  get ready(): boolean {
    return this.#ready;
  }

  /** The first line of the error with which a process failed to start. Null again once one is ready. */
  get start_failure(): string | null {
    return this.#start_failure;
  }

  /** Replaces the worker's queues and configuration. */
  assign(queues: readonly AssignedQueue[], config: ConfigTexts): void {
    this.#queues = queues;
    this.#config = config;
    this.#send({ kind: 'assign', config, queues });
  }

  /** Kills the process if it has been silent or starting for too long. Its exit triggers the replacement. */
  checkSilence(): void {
    if (this.#child === undefined || this.#stopping || this.#killed) return;
    const now_ms = performance.now();
    const { silence_max_ms } = this.#options;
    if (this.#ready) {
      const silent_ms = Math.round(now_ms - this.#last_message_ms);
      if (silence_max_ms === 0 || silent_ms <= silence_max_ms) return;
      this.#kill({ silent_ms }, 'killed an unresponsive worker; a handler may be blocking its event loop');
      return;
    }
    const limit_ms = this.#start_step.limit_ms * 2 ** this.#slow_starts;
    if (now_ms - this.#start_step.since_ms <= limit_ms) return;
    this.#slow_starts += 1;
    this.#kill({ limit_ms }, 'killed a worker that did not load its handler modules in time');
  }

  #kill(fields: LogFields, message: string): void {
    this.#killed = true;
    this.#child?.kill('SIGKILL');
    this.#options.logger.error({ worker: this.#index, ...fields }, message);
  }

  async stop(grace_ms: number): Promise<void> {
    this.#stopping = true;
    clearTimeout(this.#restart_timer);
    const child = this.#child;
    if (child === undefined) return;
    this.#send({ kind: 'stop', grace_ms });
    const killer = startTimer(() => child.kill('SIGKILL'), grace_ms + WORKER_EXIT_MS);
    // A worker that is still loading runs no handlers, so it gets no grace.
    const load_killer = setTimeout(() => this.#ready || child.kill('SIGKILL'), WORKER_EXIT_MS);
    await this.#exited;
    clearTimeout(killer);
    clearTimeout(load_killer);
  }

  #start(): void {
    const child = this.#fork();
    if (child === null) return;
    const started_at_ms = performance.now();
    this.#child = child;
    this.#killed = false;
    this.#start_step = { since_ms: started_at_ms, limit_ms: WORKER_START_MS };
    child.on('message', (message) => this.#onMessage(child, message));
    this.#exited = new Promise((resolve) => {
      const onExit = (reason: string): void => {
        if (this.#child !== child) return;
        this.#child = undefined;
        this.#ready = false;
        this.#progress = [];
        resolve();
        this.#onExit(reason, performance.now() - started_at_ms);
      };
      // Without a pid the process never started, and no exit follows.
      child.on('error', (cause) => child.pid === undefined && onExit(cause.message));
      child.once('exit', (code, signal) => {
        // The saved histories assume that the worker crashed, so discard them after a clean exit.
        if (code === 0) this.#crashes = {};
        onExit(signal === null ? `exit code ${code}` : `signal ${signal}`);
      });
    });
    const { settings } = this.#options;
    this.#send({
      kind: 'start',
      index: this.#index,
      settings,
      config: this.#config,
      queues: this.#queues,
      crashes: this.#crashes,
    });
  }

  /** Returns null, and schedules another attempt, if the process cannot be created. */
  #fork(): ChildProcess | null {
    try {
      const launch = workerLaunch(process.execArgv, process.env);
      return fork(this.#options.entry, [], { stdio: ['ignore', 'inherit', 'inherit', 'ipc'], ...launch });
    } catch (cause) {
      this.#onExit(`cannot start: ${String(cause)}`, 0);
      return null;
    }
  }

  #onExit(reason: string, lived_ms: number): void {
    if (this.#stopping) return;
    if (lived_ms >= WORKER_STABLE_MS) this.#backoff.reset();
    const wait_ms = Math.round(this.#backoff.next());
    // Set the timer before publishing, because a listener may stop the consumer.
    this.#restart_timer = setTimeout(() => this.#start(), wait_ms);
    consumer_events.worker_exit.publish({ worker: this.#index, reason });
    this.#options.logger.error({ worker: this.#index, reason, restart_in_ms: wait_ms }, 'worker exited');
  }

  #onMessage(child: ChildProcess, message: unknown): void {
    if (!isFromWorker(message)) return;
    this.#last_message_ms = performance.now();
    const { logger } = this.#options;
    switch (message.kind) {
      case 'loading': {
        const limit_ms = Math.min(WORKER_START_MS, this.#options.silence_max_ms || WORKER_START_MS);
        this.#start_step = { since_ms: this.#last_message_ms, limit_ms };
        break;
      }
      case 'ready':
        this.#slow_starts = 0;
        this.#start_failure = null;
        this.#ready = this.#child === child;
        logger.info({ worker: this.#index, worker_pid: child.pid, queues: this.#queues.length }, 'worker is ready');
        break;
      case 'crashes':
        this.#crashes[message.queue_key] = message.crashes;
        break;
      case 'log':
        if (message.fields === undefined) logger[message.level](message.message);
        else logger[message.level](message.fields, message.message);
        break;
      case 'failed':
        this.#start_failure = message.reason.split('\n', 1)[0] ?? '';
        logger.error({ worker: this.#index, error: message.reason }, 'worker cannot start');
        break;
      case 'progress':
        if (this.#child === child) this.#progress = message.queues;
        break;
      case 'stats':
        this.#options.onStats(message.report);
        break;
    }
  }

  #send(message: ToWorker): void {
    // A process that could not be created, for lack of file descriptors for example, has no channel.
    if (this.#child?.connected !== true) return;
    // A send to a process that just died fails. The exit handler then starts a replacement with the current queues.
    this.#child.send(message, (cause) => {
      if (cause !== null)
        this.#options.logger.debug({ worker: this.#index, error: cause.message }, 'cannot send to worker');
    });
  }
}

/**
 * Supervises the worker processes of a consumer, each of which serves some of the queues. A worker that exits is
 * replaced after a backoff, and the replacement resumes after the last acknowledged item.
 */
export class WorkerPool {
  readonly #workers: readonly Worker[];
  readonly #silence_timer: NodeJS.Timeout;
  /** Since when no worker has been ready, or null while one is. */
  #idle_since_ms: number | null = performance.now();

  /** Forks one process per assignment, which is a list of queues. */
  constructor(options: WorkerPoolOptions, assignments: readonly (readonly AssignedQueue[])[], config: ConfigTexts) {
    this.#workers = assignments.map((queues, index) => new Worker(index, options, queues, config));
    this.#silence_timer = setInterval(() => {
      // If this process was stalled itself, healthy workers would seem silent. `setImmediate` lets their pending
      // messages arrive first.
      setImmediate(() => {
        for (const worker of this.#workers) worker.checkSilence();
        if (this.missing < this.#workers.length) this.#idle_since_ms = null;
        else this.#idle_since_ms ??= performance.now();
      });
    }, SILENCE_CHECK_MS);
  }

  /** Process ids of the running workers. */
  get pids(): number[] {
    return this.#workers.flatMap((worker) => worker.pid ?? []);
  }

  /** The last reported state of all queues, up to a second old. */
  get progress(): QueueStatus[] {
    return this.#workers.flatMap((worker) => worker.progress);
  }

  /** Number of workers that are starting or waiting for a restart. */
  get missing(): number {
    return this.#workers.filter((worker) => !worker.ready).length;
  }

  /** Why some workers are not ready, or null if all are. */
  get not_ready_reason(): string | null {
    const failed = this.#workers.find((worker) => worker.start_failure !== null);
    if (failed !== undefined) return `a worker cannot start: ${failed.start_failure}`;
    return this.missing === 0 ? null : `${this.missing} worker processes are not ready`;
  }

  /** How long no worker has been ready, or 0 while one is. */
  get idle_ms(): number {
    return this.#idle_since_ms === null ? 0 : performance.now() - this.#idle_since_ms;
  }

  /** Sends each worker its new assignment and the configuration. */
  assign(assignments: readonly (readonly AssignedQueue[])[], config: ConfigTexts): void {
    for (const [index, worker] of this.#workers.entries()) worker.assign(assignments[index] ?? [], config);
  }

  /**
   * Gives each worker up to `grace_ms` to finish and acknowledge its items, and resolves when all have exited. A worker
   * that does not exit is killed, and its unacknowledged items are redelivered.
   */
  async stop(grace_ms: number): Promise<void> {
    clearInterval(this.#silence_timer);
    await Promise.all(this.#workers.map((worker) => worker.stop(grace_ms)));
  }
}

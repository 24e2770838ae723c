import { type ChildProcess, fork } from 'node:child_process';
import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import { startTimer } from '../../common/timers.js';
import type { AssignedQueue, Log, QueueProgress } from '../assigned_queue.js';
import { consumer_events } from '../events.js';
import { STOP_MARGIN_MS } from '../runtime.js';
import type { TallyReport } from '../stats.js';
import { workerLaunch } from './worker_launch.js';
import {
  type ConfigTexts,
  isFromWorker,
  type SavedCrash,
  type ToWorker,
  type WorkerSettings,
} from './worker_messages.js';

/** How soon a worker that died is replaced: the first time, and at most after dying again and again. */
export const WORKER_RESTART: BackoffLimits = { first_ms: 100, longest_ms: 5_000 };

/** A worker that lived this long is replaced as quickly as the first time. */
const WORKER_SETTLED_MS = 10_000;

/** How long beyond its grace a worker may take to leave before it is killed. */
const WORKER_EXIT_MS = STOP_MARGIN_MS + 500;

/**
 * How long a worker may take to start, and then to import its handler modules, in milliseconds. The limit doubles with each
 * worker in a row that exceeds it, so that a module that is merely slow loads in the end.
 */
const WORKER_START_MS = 60_000;

/** How often workers are looked at that give no sign of life, in milliseconds. */
const SILENCE_CHECK_MS = 250;

/** What a pool of workers is told. */
export interface WorkerPoolOptions {
  /** The compiled module that a worker process runs. */
  readonly entry: URL;
  readonly settings: WorkerSettings;
  /**
   * A worker that says nothing for so many milliseconds is killed: its event loop stands still, and with it all of its
   * handlers. 0: never.
   */
  readonly silence_max_ms: number;
  /** Receives the lines of all workers and of the pool. */
  readonly log: Log;
  /** Receives the figures of all workers. */
  readonly onTally: (report: TallyReport) => void;
}

/** One place in the pool: the process that fills it now, and what it serves. */
class Worker {
  readonly #index: number;
  readonly #options: WorkerPoolOptions;
  readonly #backoff = new Backoff(WORKER_RESTART);
  #queues: readonly AssignedQueue[];
  #config: ConfigTexts;
  #child: ChildProcess | undefined;
  #restart_timer: NodeJS.Timeout | undefined;
  #ready = false;
  #progress: readonly QueueProgress[] = [];
  #stopping = false;
  #exited: Promise<void> = Promise.resolve();
  #heard_at_ms = 0;
  /** The present step of the start: when it began, and its limit before doubling. */
  #start_step = { since_ms: 0, limit_ms: WORKER_START_MS };
  /** Workers in a row that were killed because they did not get ready. */
  #slow_starts = 0;
  #killed = false;
  /** The crash histories for the next process, by queue key. */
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

  /** Where its queues stood about a second ago; empty while no process serves them. */
  get progress(): readonly QueueProgress[] {
    return this.#progress;
  }

  /** Whether a process serves the queues now. */
  get ready(): boolean {
    return this.#ready;
  }

  /** Serves these queues, by this configuration. */
  assign(queues: readonly AssignedQueue[], config: ConfigTexts): void {
    this.#queues = queues;
    this.#config = config;
    this.#send({ kind: 'assign', config, queues });
  }

  /** Kills the process if it has been silent or starting for too long; another one follows. */
  checkSilence(): void {
    if (this.#child === undefined || this.#stopping || this.#killed) return;
    const now_ms = performance.now();
    const { silence_max_ms } = this.#options;
    if (this.#ready) {
      const silent_ms = Math.round(now_ms - this.#heard_at_ms);
      if (silence_max_ms === 0 || silent_ms <= silence_max_ms) return;
      this.#kill(`has said nothing for ${silent_ms} ms: a handler keeps its event loop`);
      return;
    }
    const limit_ms = this.#start_step.limit_ms * 2 ** this.#slow_starts;
    if (now_ms - this.#start_step.since_ms <= limit_ms) return;
    this.#slow_starts += 1;
    this.#kill(`has not loaded its handler modules within ${limit_ms} ms`);
  }

  #kill(reason: string): void {
    this.#killed = true;
    this.#child?.kill('SIGKILL');
    this.#options.log('error', `worker ${this.#index} ${reason}; killed`);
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
      const onGone = (reason: string): void => {
        if (this.#child !== child) return;
        this.#child = undefined;
        this.#ready = false;
        this.#progress = [];
        resolve();
        this.#onGone(reason, performance.now() - started_at_ms);
      };
      // Without a pid the process never started, and no exit follows.
      child.on('error', (cause) => child.pid === undefined && onGone(cause.message));
      child.once('exit', (code, signal) => {
        // The saved histories count this exit as a crash, which an orderly stop is not.
        if (code === 0) this.#crashes = {};
        onGone(signal === null ? `exit code ${code}` : `signal ${signal}`);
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

  /** Returns null, and schedules another try, if the system refuses to create the process. */
  #fork(): ChildProcess | null {
    try {
      const launch = workerLaunch(process.execArgv, process.env);
      return fork(this.#options.entry, [], { stdio: ['ignore', 'inherit', 'inherit', 'ipc'], ...launch });
    } catch (cause) {
      this.#onGone(`cannot start: ${String(cause)}`, 0);
      return null;
    }
  }

  #onGone(reason: string, lived_ms: number): void {
    if (this.#stopping) return;
    if (lived_ms >= WORKER_SETTLED_MS) this.#backoff.reset();
    const wait_ms = Math.round(this.#backoff.next());
    // Set first, because a listener may stop the consumer.
    this.#restart_timer = setTimeout(() => this.#start(), wait_ms);
    consumer_events.worker_exit.publish({ worker: this.#index, reason });
    this.#options.log('error', `worker ${this.#index} died (${reason}), a new one starts in ${wait_ms} ms`);
  }

  #onMessage(child: ChildProcess, message: unknown): void {
    if (!isFromWorker(message)) return;
    this.#heard_at_ms = performance.now();
    switch (message.kind) {
      case 'loading': {
        const limit_ms = Math.min(WORKER_START_MS, this.#options.silence_max_ms || WORKER_START_MS);
        this.#start_step = { since_ms: this.#heard_at_ms, limit_ms };
        break;
      }
      case 'ready':
        this.#slow_starts = 0;
        this.#ready = this.#child === child;
        this.#options.log('info', `worker ${this.#index}, process ${child.pid}, serves ${this.#queues.length} queues`);
        break;
      case 'crashes':
        this.#crashes[message.queue_key] = message.crashes;
        break;
      case 'log':
        this.#options.log(message.level, message.line);
        break;
      case 'failed':
        this.#options.log('error', `worker ${this.#index} cannot start: ${message.reason}`);
        break;
      case 'progress':
        if (this.#child === child) this.#progress = message.queues;
        break;
      case 'tally':
        this.#options.onTally(message.report);
        break;
    }
  }

  #send(message: ToWorker): void {
    // A process that could not be created, for lack of file descriptors for example, has no channel.
    if (this.#child?.connected !== true) return;
    // A send to a process that just died fails; its exit is seen on its own and a new process gets the queues anew.
    this.#child.send(message, (cause) => {
      if (cause !== null) this.#options.log('debug', `worker ${this.#index} is gone: ${cause.message}`);
    });
  }
}

/**
 * The worker processes of a consumer server. Each serves the queues that are assigned to it; one that dies is replaced,
 * with growing waits, and its queues go to the replacement, which resumes behind the last acknowledgement.
 */
export class WorkerPool {
  readonly #workers: readonly Worker[];
  readonly #silence_timer: NodeJS.Timeout;
  /** Since when no worker is ready. */
  #idle_since_ms: number | null = performance.now();

  /** Forks one process for each list of `shares`. */
  constructor(options: WorkerPoolOptions, shares: readonly (readonly AssignedQueue[])[], config: ConfigTexts) {
    this.#workers = shares.map((queues, index) => new Worker(index, options, queues, config));
    this.#silence_timer = setInterval(() => {
      // What workers said while this process stood still itself is heard first.
      setImmediate(() => {
        for (const worker of this.#workers) worker.checkSilence();
        if (this.missing < this.#workers.length) this.#idle_since_ms = null;
        else this.#idle_since_ms ??= performance.now();
      });
    }, SILENCE_CHECK_MS);
  }

  /** Process ids of the workers that run now. */
  get pids(): number[] {
    return this.#workers.flatMap((worker) => worker.pid ?? []);
  }

  /** Where the queues of all workers stood about a second ago. */
  get progress(): QueueProgress[] {
    return this.#workers.flatMap((worker) => worker.progress);
  }

  /** How many workers do not serve their queues now: they start, or wait to be started. */
  get missing(): number {
    return this.#workers.filter((worker) => !worker.ready).length;
  }

  /** For how long no worker has been ready, in milliseconds; 0 while one is. */
  get idle_ms(): number {
    return this.#idle_since_ms === null ? 0 : performance.now() - this.#idle_since_ms;
  }

  /** Gives each worker its share anew, and the configuration to go by. */
  assign(shares: readonly (readonly AssignedQueue[])[], config: ConfigTexts): void {
    for (const [index, worker] of this.#workers.entries()) worker.assign(shares[index] ?? [], config);
  }

  /**
   * Lets each worker finish what it handles, for `grace_ms` milliseconds at most, and acknowledge; resolves when all
   * processes are gone. A worker that does not leave is killed: what it did not acknowledge is delivered again.
   */
  async stop(grace_ms: number): Promise<void> {
    clearInterval(this.#silence_timer);
    await Promise.all(this.#workers.map((worker) => worker.stop(grace_ms)));
  }
}

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { NameCheck, type NamesOf } from '../common/option_check.js';
import { type ConsumerConfig, type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../config/global_config.js';
import { findConsumer, ownConsumer } from '../config/server/own_address.js';
import { type ConfigState, ConfigWatch } from '../config/watch.js';
import { PhxError } from '../errors.js';
import type { Compressor } from '../protocol/compression.js';
import { RpcClient } from '../rpc/client/client.js';
import { type AssignedQueue, type Log, type QueueProgress, queueKey } from './assigned_queue.js';
import { assignQueues, groupsServed, respreadQueues, spreadQueues, type WeightOf } from './assignment/assignment.js';
import { busyPercent, ScheduledWeights } from './assignment/scheduled_weights.js';
import { Takeover } from './assignment/takeover.js';
import type { OnError } from './dispatch/delivery.js';
import { HANDLERS_CONCURRENT_MAX } from './dispatch/lanes.js';
import { consumer_events } from './events.js';
import { describeStall, QueueWatch } from './fetch/queue_watch.js';
import type { BatchHandlers, Handlers } from './handler.js';
import { QueueServer, type ServingSettings } from './runtime.js';
import { Tally, type TallyReport } from './stats.js';
import { WorkerPool } from './workers/worker_pool.js';

/** Settings of a consumer. Either `handlers` or `handler_modules` is needed. */
export interface ConsumerOptions {
  /** Path of the global configuration file. Paths in it are relative to the working directory. */
  readonly global_config_path: string;
  /** Name of the topic. Not needed if there is only one. */
  readonly topic?: string;
  /** Who this consumer is in the topic's consumer file. Nothing listens there. */
  readonly ip: string;
  readonly port: number;
  /** Handlers by handle_id, as functions: they run in this process. */
  readonly handlers?: Handlers;
  /** Batch handlers by handle_id, as functions: they get all items of a fetch at once. May stand beside `handlers`. */
  readonly batch_handlers?: BatchHandlers;
  /**
   * Paths or file URLs of handler modules by handle_id; each exports its handler as the default, or a batch handler as
   * `batch`. Run in `nproc` workers.
   */
  readonly handler_modules?: Readonly<Record<number, string | URL>>;
  /** How items are decompressed, besides gzip and zstd. For handlers in this process. */
  readonly compressors?: readonly Compressor[];
  /** How many worker processes. Default 1. */
  readonly nproc?: number;
  /** How many handlers of one queue run at the same time. Default 100. */
  readonly handlers_concurrent_max?: number;
  /**
   * How long a handler may take, in milliseconds; then its signal fires. 0 or Infinity: no limit. Default: the topic's
   * consumer_handler_deadline_ms.
   */
  readonly handler_deadline_ms?: number;
  /**
   * How long a handler may go on after its deadline, in milliseconds; then its item counts as failed and its worker is
   * replaced. 0: not at all; Infinity: no limit. Default: the topic's consumer_handler_grace_ms.
   */
  readonly handler_grace_ms?: number;
  /**
   * How long a worker may give no sign of life beyond deadline and grace, in milliseconds; then it is killed and replaced,
   * as a handler keeps its event loop. 0 or Infinity: no limit. Default 5,000.
   */
  readonly silence_ms?: number;
  /** What a failed item means for the later ones of its key: they go on ('retry', the default), or wait ('hold'). */
  readonly on_error?: OnError;
  /** Items of one queue that are fetched and not acknowledged, at most. Default 1,000. */
  readonly in_flight_items_max?: number;
  /** Their bytes; one fetch may go beyond. Default 8 MiB. */
  readonly in_flight_bytes_max?: number;
  /** File for items whose retry chain is at its end. Default data/consumer.<port>/dead_letters.jsonl. */
  readonly dead_letter_path?: string;
  /**
   * How long running handlers may take to finish when the consumer stops, in milliseconds. 0: not at all; Infinity: no limit.
   * Default 10,000.
   */
  readonly grace_ms?: number;
  /**
   * Whether changed configuration files are picked up, within seconds. Default true. Files that cannot be worked with are
   * refused, with an error in the log; what was loaded before stays.
   */
  readonly watch_config?: boolean;
  /** Receives the consumer's log. Default: warnings and errors go to standard error. */
  readonly log?: Log;
}

const OPTION_NAMES: NamesOf<ConsumerOptions> = {
  global_config_path: true,
  topic: true,
  ip: true,
  port: true,
  handlers: true,
  batch_handlers: true,
  handler_modules: true,
  compressors: true,
  nproc: true,
  handlers_concurrent_max: true,
  handler_deadline_ms: true,
  handler_grace_ms: true,
  silence_ms: true,
  on_error: true,
  in_flight_items_max: true,
  in_flight_bytes_max: true,
  dead_letter_path: true,
  grace_ms: true,
  watch_config: true,
  log: true,
};

const GRACE_MS = 10_000;
/** How often the queues are checked for stalls, in milliseconds. */
const QUEUE_WATCH_MS = 250;
/** Longest wait, in milliseconds: a week. Timers of Node.js end at 24 days, and three such times are added up. */
const WAIT_MS_MAX = 7 * 24 * 3_600 * 1_000;
const IN_FLIGHT_ITEMS_MAX = 1_000;
const IN_FLIGHT_BYTES_MAX = 8 * 1024 * 1024;
/** How long beyond deadline and grace a worker may be silent, in milliseconds: several times its ordinary reports. */
const SILENCE_MS = 5_000;
/** For so long a consumer none of whose workers can start counts as one that lives, in milliseconds. */
const IDLE_MS_MAX = 10_000;
/** Workers report every second. */
const SILENCE_MIN_MS = 1_500;

type Runner =
  | { readonly kind: 'in_process'; readonly server: QueueServer }
  | { readonly kind: 'workers'; readonly pool: WorkerPool };

/**
 * Takes items out of the queues that are assigned to it, and hands them to handlers: at least once each, those of one
 * key in order. An item is acknowledged after its handler has ended, and after a failed one is in its retry queue.
 */
export class Consumer {
  readonly #options: ConsumerOptions;
  readonly #watch: ConfigWatch | undefined;
  readonly #weights: ScheduledWeights;
  readonly #client = new RpcClient();
  readonly #takeover: Takeover;
  readonly #weightOf: WeightOf = (addr, configured) => this.#weights.weightOf(addr, configured);
  #config: GlobalConfig;
  #files: TopicFiles;
  #queues: readonly AssignedQueue[];
  /** Of the workers. */
  #shares: readonly (readonly AssignedQueue[])[] = [];
  readonly #log: Log;
  readonly #tally = new Tally();
  #runner: Runner | undefined;
  /** Handlers that hang in this process. */
  readonly #hung = new Set<string>();
  #stopped: Promise<void> | undefined;
  /** Fires when `stop` is called. */
  readonly #stopping = new AbortController();
  #queue_watch_timer: NodeJS.Timeout | undefined;

  /** Loads the configuration and finds the queues. Throws PhxError CONFIG. */
  constructor(options: ConsumerOptions) {
    this.#options = options;
    this.#log = options.log ?? logToStderr;
    new NameCheck('Consumer option', OPTION_NAMES, (line) => this.#log('warn', line)).check(options);
    const config = loadGlobalConfig(options.global_config_path, { onWarning: (line) => this.#log('warn', line) });
    this.#config = config;
    const only = config.topics.length === 1 ? config.topics[0]?.info.topic_name : undefined;
    const topic_name = options.topic ?? only;
    if (topic_name === undefined) throw new PhxError('CONFIG', `${config.file} has several topics: name one of them`);
    const place = { file: 'consumer options', key: 'topic' };
    this.#files = config.requireTopic(topic_name, place);
    checkOptions(options, this.#log);
    const own = ownConsumer(this.#files, options, 'consumer options');
    this.#weights = new ScheduledWeights({
      own: { ip: options.ip, port: options.port },
      files: () => this.#files,
      busy_percent: () => busyPercent(this.progress, this.#shares),
      serves: () => this.#runner?.kind !== 'workers' || this.#runner.pool.idle_ms < IDLE_MS_MAX,
      onChange: () => this.#reassign("by the scheduler's weights"),
      log: (level, line) => this.#log(level, line),
    });
    this.#takeover = new Takeover({
      own: { ip: options.ip, port: options.port },
      files: () => this.#files,
      // A store that is down must not keep this consumer from taking over queues of other stores.
      isFit: () => this.#own_fault === null,
      client: this.#client,
      onChange: () => this.#reassign('with those that their own consumers do not poll'),
    });
    this.#queues = this.#queuesOf(this.#files, own);
    this.#warn(groupsServed(this.#files.topic, own));
    if (options.watch_config !== false) {
      this.#watch = new ConfigWatch({ config, accept: (changed) => this.#use(changed), log: this.#log });
    }
  }

  /** The queues that this consumer serves. */
  get queues(): readonly AssignedQueue[] {
    return this.#queues;
  }

  /** When the configuration was loaded, and what became of changed files; null if they are not looked at. */
  get config_state(): ConfigState | null {
    return this.#watch?.state ?? null;
  }

  /** What was counted so far, and how far each queue is behind. */
  get figures(): TallyReport {
    return this.#tally.read();
  }

  /** Where the queues stand that are served; with workers, about a second ago. */
  get progress(): readonly QueueProgress[] {
    if (this.#runner === undefined) return [];
    return this.#runner.kind === 'workers' ? this.#runner.pool.progress : this.#runner.server.progress;
  }

  /**
   * Why some assigned queue is not served right now, or null if all are. A queue that another process serves while this one
   * stands by counts as served.
   */
  get obstacle(): string | null {
    return this.#own_fault ?? describeStall(this.progress, 'unserved');
  }

  get #own_fault(): string | null {
    if (this.#runner === undefined || this.#stopped !== undefined) return 'the consumer does not run';
    const [hung] = this.#hung;
    if (hung !== undefined) return hung;
    const missing = this.#runner.kind === 'workers' ? this.#runner.pool.missing : 0;
    return missing === 0 ? null : `${missing} worker processes are not ready`;
  }

  /** Process ids of the workers that run now. */
  get worker_pids(): number[] {
    return this.#runner?.kind === 'workers' ? this.#runner.pool.pids : [];
  }

  /** Begins to serve. Does not wait for stores or workers. Throws PhxError CLOSED after `stop`, CONFIG on a second call. */
  start(): void {
    if (this.#stopped !== undefined) throw new PhxError('CLOSED', 'the consumer was stopped; create a new one');
    if (this.#runner !== undefined) throw new PhxError('CONFIG', 'the consumer was started already');
    consumer_events.assign.publish({ queues: this.#queues });
    this.#weights.start();
    const { handlers, batch_handlers, handler_modules } = this.#options;
    this.#runner =
      handler_modules === undefined ? this.#serveHere(handlers, batch_handlers) : this.#fork(handler_modules);
    this.#takeover.start();
    const watch = new QueueWatch(this.#log);
    this.#queue_watch_timer = setInterval(() => watch.check(this.progress, performance.now()), QUEUE_WATCH_MS).unref();
  }

  /**
   * Fetches no more, lets running handlers finish for `grace_ms` milliseconds at most, and acknowledges what is
   * finished. The next consumer of each queue gets the rest again. Takes at most 3.5 s longer than the grace, even if no
   * server answers. May be called at any time and repeatedly; a stopped consumer cannot start again.
   */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop();
    this.#stopping.abort();
    return this.#stopped;
  }

  /** The same as `stop`, under the name that the other clients use. */
  close(): Promise<void> {
    return this.stop();
  }

  /**
   * Starts the consumer unless it was started or stopped before. Serves until `signal` fires, the process gets SIGINT or SIGTERM,
   * or `stop` is called, and resolves when the consumer has stopped.
   */
  async run(signal?: AbortSignal): Promise<void> {
    const stop = (): void => void this.stop();
    // The listeners stay until the end, because one Ctrl-C arrives twice under `npm start`.
    process.on('SIGINT', stop);
    process.on('SIGTERM', stop);
    signal?.addEventListener('abort', stop, { once: true });
    try {
      if (signal?.aborted === true) stop();
      if (this.#runner === undefined && this.#stopped === undefined) this.start();
      if (this.#stopped === undefined) await once(this.#stopping.signal, 'abort');
      await this.stop();
    } finally {
      process.off('SIGINT', stop);
      process.off('SIGTERM', stop);
      signal?.removeEventListener('abort', stop);
    }
  }

  #serveHere(handlers: Handlers = {}, batch_handlers: BatchHandlers = {}): Runner {
    const server = new QueueServer({
      files: this.#files,
      queues: this.#queues,
      handlers,
      batch_handlers,
      compressors: this.#options.compressors ?? [],
      settings: this.#serving(),
      tally: this.#tally,
      log: this.#log,
      onHung: (what, ended) => {
        const obstacle = `a handler hangs: ${what}; its key stands still until this process is replaced`;
        this.#hung.add(obstacle);
        this.#log('error', obstacle);
        void ended.then(() => this.#hung.delete(obstacle));
      },
    });
    return { kind: 'in_process', server };
  }

  #fork(handler_modules: Readonly<Record<number, string | URL>>): Runner {
    const serving = this.#serving();
    const { deadline_ms, grace_ms } = serving.handler_limits;
    const { silence_ms = SILENCE_MS } = this.#options;
    this.#shares = spreadQueues(this.#queues, this.#options.nproc ?? 1);
    const pool = new WorkerPool(
      {
        entry: new URL('./workers/worker.js', import.meta.url),
        settings: {
          global_config_path: this.#options.global_config_path,
          topic_name: this.#files.info.topic_name,
          handler_modules: moduleUrls(handler_modules),
          serving,
          grace_ms: this.#grace_ms,
        },
        silence_max_ms: deadline_ms === 0 || silence_ms === 0 ? 0 : deadline_ms + grace_ms + silence_ms,
        log: this.#log,
        onTally: (report) => this.#tally.add(report),
      },
      this.#shares,
      [...this.#config.texts],
    );
    return { kind: 'workers', pool };
  }

  #serving(): ServingSettings {
    const options = this.#options;
    const { topic } = this.#files.topic;
    const deadline_ms = options.handler_deadline_ms ?? Math.min(topic.consumer_handler_deadline_ms, WAIT_MS_MAX);
    return {
      dead_letter_path: options.dead_letter_path ?? `data/consumer.${options.port}/dead_letters.jsonl`,
      handlers_concurrent_max: options.handlers_concurrent_max ?? HANDLERS_CONCURRENT_MAX,
      on_error: options.on_error === 'hold' ? 'hold' : 'retry',
      handler_limits: {
        deadline_ms: deadline_ms === Number.POSITIVE_INFINITY ? 0 : deadline_ms,
        grace_ms: finite(options.handler_grace_ms ?? Math.min(topic.consumer_handler_grace_ms, WAIT_MS_MAX)),
      },
      window_limits: {
        items_max: options.in_flight_items_max ?? IN_FLIGHT_ITEMS_MAX,
        bytes_max: options.in_flight_bytes_max ?? IN_FLIGHT_BYTES_MAX,
      },
    };
  }

  /** Serves what a changed configuration assigns. Throws PhxError CONFIG, and nothing changes. */
  #use(config: GlobalConfig): void {
    const { topic_name } = this.#files.info;
    const files = config.requireTopic(topic_name, { file: config.file, key: 'topic_infos' });
    const own = findConsumer(files, this.#options);
    if (own === null) {
      const { ip, port } = this.#options;
      this.#log('warn', `${files.info.consumer_config_path} lists no consumer ${ip}:${port} any more`);
    }
    const before = this.#queues.map(queueKey).join(' ');
    this.#config = config;
    this.#files = files;
    this.#queues = own === null ? [] : this.#queuesOf(files, own);
    if (this.#queues.map(queueKey).join(' ') !== before) this.#warn(own === null ? [] : groupsServed(files.topic, own));
    this.#serveAssigned();
  }

  /** What the weights assign, and what is served in place of others. */
  #queuesOf(files: TopicFiles, own: ConsumerConfig): AssignedQueue[] {
    const assigned = assignQueues(files, own, this.#weightOf);
    const keys = new Set(assigned.map(queueKey));
    return [...assigned, ...this.#takeover.queues.filter((queue) => !keys.has(queueKey(queue)))];
  }

  /** Serves what there is to serve by now. */
  #reassign(why: string): void {
    const own = findConsumer(this.#files, this.#options);
    if (own === null || this.#stopped !== undefined) return;
    const queues = this.#queuesOf(this.#files, own);
    if (queues.map(queueKey).join(' ') === this.#queues.map(queueKey).join(' ')) return;
    this.#queues = queues;
    this.#log('info', `${why}, serves (group/store/queue) ${queues.map(queueKey).join(' ')}`);
    this.#serveAssigned();
  }

  #serveAssigned(): void {
    consumer_events.assign.publish({ queues: this.#queues });
    if (this.#runner?.kind === 'in_process') this.#runner.server.use(this.#files, this.#queues);
    this.#shares = respreadQueues(this.#queues, this.#shares);
    if (this.#runner?.kind === 'workers') this.#runner.pool.assign(this.#shares, [...this.#config.texts]);
  }

  async #stop(): Promise<void> {
    this.#watch?.close();
    // A listener may call `stop` from within `start`, which then has yet to create the runner.
    await Promise.all([this.#weights.close(), this.#takeover.close()]);
    clearInterval(this.#queue_watch_timer);
    await this.#client.close();
    if (this.#runner?.kind === 'in_process') await this.#runner.server.stop(this.#grace_ms);
    else await this.#runner?.pool.stop(this.#grace_ms);
  }

  get #grace_ms(): number {
    return finite(this.#options.grace_ms ?? GRACE_MS);
  }

  #warn(groups: readonly number[]): void {
    const asking = (want: 'locks' | 'scheduler'): string =>
      groups
        .filter((group) => {
          const settings = this.#files.topic.consumerGroup(group);
          return want === 'locks' ? settings?.skip_lock === 0 : settings?.use_dynamic_scale === 1;
        })
        .join(', ');
    const locked = this.#files.locks.length === 0 ? asking('locks') : '';
    if (locked !== '') {
      this.#log(
        'warn',
        `groups ${locked} ask for queue locks (skip_lock 0), but no lock servers are configured: they are served without`,
      );
    }
    const dynamic = this.#files.scheduler.addrs.length === 0 ? asking('scheduler') : '';
    if (dynamic !== '') {
      this.#log(
        'info',
        `groups ${dynamic} ask for dynamic weights, but no scheduler is configured; those of the file count`,
      );
    }
    if (this.#queues.length === 0) this.#log('warn', 'no queue is assigned to this consumer; others serve them all');
    else this.#log('info', `serves (group/store/queue) ${this.#queues.map(queueKey).join(' ')}`);
  }
}

/** Replaces Infinity, which JSON cannot carry to a worker, by a wait that `startTimer` also treats as endless. */
function finite(wait_ms: number): number {
  return Math.min(wait_ms, Number.MAX_SAFE_INTEGER);
}

function checkOptions(options: ConsumerOptions, log: Log): void {
  const { handlers, batch_handlers, handler_modules } = options;
  if ((handlers === undefined && batch_handlers === undefined) === (handler_modules === undefined)) {
    throw new PhxError('CONFIG', 'a consumer needs either handlers or handler_modules');
  }
  if (options.compressors !== undefined && handler_modules !== undefined) {
    throw new PhxError('CONFIG', 'compressors are for handlers in this process: modules get buffers as they are');
  }
  for (const url of Object.values(moduleUrls(handler_modules ?? {}))) {
    if (existsSync(new URL(url))) continue;
    throw new PhxError('CONFIG', `handler module ${url}: no such file; build it, or correct the path`);
  }
  const counts = ['nproc', 'handlers_concurrent_max', 'in_flight_items_max', 'in_flight_bytes_max'] as const;
  for (const name of counts) requireInteger(name, options[name], 1);
  for (const name of ['silence_ms', 'handler_deadline_ms', 'handler_grace_ms', 'grace_ms'] as const) {
    if (options[name] === 0 || options[name] === Number.POSITIVE_INFINITY) continue;
    requireInteger(name, options[name], name === 'silence_ms' ? SILENCE_MIN_MS : 0, WAIT_MS_MAX);
  }
  const { on_error = 'retry' } = options;
  if (on_error !== 'retry' && on_error !== 'hold') {
    log('warn', `on_error must be "retry" or "hold", not ${JSON.stringify(on_error)}; using "retry"`);
  }
}

function requireInteger(name: string, value: number | undefined, min: number, max = Number.MAX_SAFE_INTEGER): void {
  if (value === undefined || (Number.isSafeInteger(value) && value >= min && value <= max)) return;
  const range = max === Number.MAX_SAFE_INTEGER ? `from ${min} on` : `from ${min} to ${max}`;
  throw new PhxError('CONFIG', `${name} is ${value}; a whole number ${range} is needed`);
}

function moduleUrls(modules: Readonly<Record<number, string | URL>>): Record<string, string> {
  const urls = Object.entries(modules).map(([handle_id, module]): [string, string] => {
    if (module instanceof URL) return [handle_id, module.href];
    return [handle_id, module.startsWith('file:') ? module : pathToFileURL(resolve(module)).href];
  });
  return Object.fromEntries(urls);
}

function logToStderr(level: string, line: string): void {
  if (level === 'warn' || level === 'error') process.stderr.write(`phxqueue consumer: ${line}\n`);
}

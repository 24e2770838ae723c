import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { pause } from '../common/backoff.js';
import { startTimer } from '../common/timers.js';
import type { TopicFiles } from '../config/global_config.js';
import type { TopicConfig } from '../config/topic.js';
import { LockCalls } from '../lock_client/lock_calls.js';
import { LockClient, lockRoute } from '../lock_client/lock_client.js';
import { Sender } from '../producer/send/sender.js';
import { type Compressor, Decompression } from '../protocol/compression.js';
import type { GetRequest, Init, QItem } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import { RpcClient } from '../rpc/client/client.js';
import { MasterClient } from '../rpc/client/master_client.js';
import { type GetOutcome, type OneGet, StoreClient } from '../store_client/store_client.js';
import { type AssignedQueue, type Log, type QueueProgress, queueKey, type ServedQueue } from './assigned_queue.js';
import { needsLocks } from './assignment/assignment.js';
import { Delivery, type OnError } from './dispatch/delivery.js';
import type { Isolation } from './dispatch/isolation.js';
import { ItemHandling } from './dispatch/item_handling.js';
import { LockedQueue } from './fetch/locked_queue.js';
import { LongPoll } from './fetch/long_poll.js';
import { PullLoop } from './fetch/pull_loop.js';
import { type CrashBackup, QueueSession } from './fetch/session.js';
import type { WindowLimits } from './fetch/window.js';
import type { BatchHandlers, HandlerLimits, Handlers } from './handler.js';
import { RateLimits } from './rate_limit/rate_limits.js';
import { DeadLetterFile } from './retry/dead_letter_file.js';
import { DeadLetterHome } from './retry/dead_letter_sink.js';
import { Retry } from './retry/retry.js';
import type { Tally } from './stats.js';

/**
 * How long failed items wait for a queue to have a master again before the hand-over is tried anew, in milliseconds.
 */
const FAILOVER_WAIT_MS = 5_000;
/** How long the running handlers of a queue that goes to somebody else may take, in milliseconds. */
const HAND_BACK_MS = 10_000;

/** How long a consumer that stops waits for lock servers that are to release what it does not need any more, in milliseconds. */
const LET_GO_MS = 1_000;

/** How long after its grace a stop waits for stores and lock servers, in milliseconds. */
export const STOP_MARGIN_MS = 3_000;

/** Connections to one replica: a Get that waits for items holds its own, and nothing else should have to wait for that. */
const CONNECTIONS_MAX = 4_096;

const UNKNOWN_STORE: GetOutcome = { ret: RetCode.RANGE_STORE, response: undefined };

/** How queues are served. Plain values: they travel to worker processes. */
export interface ServingSettings {
  readonly dead_letter_path: string;
  /** How many handlers of one queue run at the same time. */
  readonly handlers_concurrent_max: number;
  readonly on_error: OnError;
  readonly handler_limits: HandlerLimits;
  readonly window_limits: WindowLimits;
}

export interface QueueServerOptions {
  readonly files: TopicFiles;
  readonly queues: readonly AssignedQueue[];
  readonly handlers: Handlers;
  readonly batch_handlers: BatchHandlers;
  /** Besides those that are ready. */
  readonly compressors?: readonly Compressor[];
  readonly settings: ServingSettings;
  readonly tally: Tally;
  /** Returns the backup of a queue's crash history, where a parent process keeps one. */
  readonly crashBackupOf?: (queue_key: string) => CrashBackup;
  readonly log: Log;
  /** Told when a handler hangs: its process has to be replaced. */
  readonly onHung: (reason: string, ended: Promise<void>) => void;
}

/** A queue in work, whether its lock is held for that, and whether it is served in place of its own consumer. */
interface Served extends Pick<AssignedQueue, 'taken_over_by'> {
  readonly queue: ServedQueue;
  readonly locked: boolean;
}

/** Serves queues in this process: one pull loop each, with connections, handlers and retries in common. */
export class QueueServer {
  readonly #client = new RpcClient({ connections_max: CONNECTIONS_MAX });
  readonly #store_client = new StoreClient(new MasterClient(this.#client));
  readonly #long_poll = new LongPoll(this.#store_client);
  /** Tells the stores this process from another one with the same ip and port. Never 0. */
  readonly #process_id = randomBytes(8).readBigUInt64LE() | 1n;
  readonly #options: QueueServerOptions;
  readonly #sender: Sender;
  readonly #retry: Retry;
  readonly #handling: ItemHandling;
  /** By key of the queue. */
  readonly #served = new Map<string, Served>();
  readonly #locks: LockClient;
  readonly #lock_calls: LockCalls;
  /** Queues that went to somebody else, and what they still have in work. */
  readonly #leaving = new Map<string, ServedQueue>();
  readonly #stopped = new AbortController();
  #rate_limits: RateLimits;
  #files: TopicFiles;
  #queues: readonly AssignedQueue[] = [];
  #stopping = false;
  #out_of_memory = false;

  /** Begins to serve at once. */
  constructor(options: QueueServerOptions) {
    const { files, queues, handlers, batch_handlers, settings, tally, log } = options;
    this.#options = options;
    this.#files = files;
    const nowhere = { topic_id: files.info.topic_id, lock_id: 0, addrs: [] };
    this.#lock_calls = new LockCalls(new MasterClient(this.#client), nowhere);
    this.#locks = new LockClient(this.#lock_calls, {});
    this.#sender = new Sender(files, this.#store_client, {
      failover_wait_ms: FAILOVER_WAIT_MS,
      // An item that comes twice is better than one that is missing; a store that looks at numbers takes it once.
      retry_unknown: true,
      idempotent: true,
    });
    const dead_letters = new DeadLetterHome(this.#store_client, new DeadLetterFile(settings.dead_letter_path));
    this.#retry = new Retry(() => this.#files, this.#sender, dead_letters, tally, log);
    const decompression = new Decompression(options.compressors);
    const limits = settings.handler_limits;
    this.#handling = new ItemHandling({ handlers, batch_handlers, limits, decompression, tally, log });
    // Each limit asks for itself.
    setMaxListeners(0, this.#stopped.signal);
    this.#rate_limits = this.#makeRateLimits(files, queues, null);
    this.use(files, queues);
  }

  /**
   * Goes by this configuration, and serves these queues, from now on. What a queue that is not among them has in work is
   * finished and acknowledged.
   */
  use(files: TopicFiles, queues: readonly AssignedQueue[]): void {
    if (this.#stopping) return;
    this.#files = files;
    this.#queues = queues;
    // Locks that are held go on where no servers are configured any more.
    if (files.locks.length > 0) this.#lock_calls.use(lockRoute(files));
    this.#sender.use(files);
    this.#rate_limits = this.#makeRateLimits(files, queues, this.#rate_limits);
    const wanted = new Map(queues.map((queue) => [queueKey(queue), queue]));
    for (const [key, { queue, locked, taken_over_by }] of this.#served) {
      const next = wanted.get(key);
      const is_same = next?.taken_over_by === taken_over_by;
      if (next !== undefined && is_same && locked === this.#isLocked(next)) continue;
      this.#served.delete(key);
      this.#leaving.set(key, queue);
      void queue.stop(HAND_BACK_MS).finally(() => {
        this.#leaving.delete(key);
        // It may have come back meanwhile.
        this.#startMissing();
      });
    }
    this.#startMissing();
  }

  /** Where the queues stand that are served now. */
  get progress(): QueueProgress[] {
    return [...this.#served.values()].map(({ queue }) => queue.progress);
  }

  #startMissing(): void {
    if (this.#stopping) return;
    for (const queue of this.#queues) {
      const key = queueKey(queue);
      if (this.#served.has(key) || this.#leaving.has(key)) continue;
      const locked = this.#isLocked(queue);
      const served = locked ? this.#makeLocked(queue) : this.#makeLoop(queue, 0n);
      this.#served.set(key, { ...queue, queue: served, locked });
      served.start();
    }
  }

  /** Where no lock servers are configured there are no locks. */
  #isLocked({ consumer_group_id }: AssignedQueue): boolean {
    return needsLocks(this.#files, consumer_group_id);
  }

  #makeLocked(queue: AssignedQueue): LockedQueue {
    return new LockedQueue({
      queue,
      topic_id: this.#files.info.topic_id,
      locks: this.#locks,
      lease_ms: () => this.#files.topic.topic.consumer_lock_lease_time_s * 1_000,
      makeLoop: (fence_token) => this.#makeLoop(queue, fence_token),
      log: this.#options.log,
    });
  }

  #makeLoop(queue: AssignedQueue, fence_token: bigint): PullLoop {
    const { tally, log, settings } = this.#options;
    const topic = (): TopicConfig => this.#files.topic;
    const session = new QueueSession(this.#process_id);
    session.backup = this.#options.crashBackupOf?.(queueKey(queue));
    const delivery = this.#makeDelivery(queue, fence_token, session.isolation);
    return new PullLoop(queue, {
      get topic() {
        return topic();
      },
      poll: (request, activity, signal) => {
        const get = this.#getOf(queue, request);
        return get === null
          ? Promise.resolve({ ...UNKNOWN_STORE, waited: false })
          : this.#long_poll.get(get, activity, signal);
      },
      get: (request, signal) => {
        const get = this.#getOf(queue, request);
        return get === null ? Promise.resolve(UNKNOWN_STORE) : this.#store_client.get(get.route, get.request, signal);
      },
      delivery,
      session,
      stopIsCrash: () => this.#out_of_memory && delivery.overran,
      observeLag: (lag_ms) => tally.lag(queue, lag_ms),
      limits: settings.window_limits,
      log,
      fence_token,
    });
  }

  /** Null: the store is not in the configuration. */
  #getOf({ store_id, queue_id, taken_over_by }: AssignedQueue, request: Init<GetRequest>): OneGet | null {
    const { info, stores } = this.#files;
    const addrs = stores.find((store) => store.store_id === store_id)?.addrs;
    if (addrs === undefined) return null;
    return { route: { topic_id: info.topic_id, store_id, queue_id, addrs }, request: { taken_over_by, ...request } };
  }

  #makeDelivery(queue: AssignedQueue, fence_token: bigint, isolation: Isolation): Delivery {
    const fenced = { ...queue, fence_token };
    const { settings, onHung, log } = this.#options;
    const key = queueKey(queue);
    const topic = (): TopicConfig => this.#files.topic;
    return new Delivery(queue, {
      get topic() {
        return topic();
      },
      on_error: settings.on_error,
      handlers_concurrent_max: settings.handlers_concurrent_max,
      inBatches: (handle_id) => this.#handling.inBatches(handle_id),
      admit: (items, signal) => !this.#rate_limits.concern(key) || this.#admit(items, queue, signal),
      handle: (items, signal) => this.#handling.handle(items, fenced, signal),
      handOver: (items, signal, onDead) => this.#retry.handOver(items, queue, signal, onDead),
      onHung,
      isolation,
      log,
    });
  }

  /** Who waits when the limits change asks by the new ones. */
  async #admit(items: readonly QItem[], queue: AssignedQueue, signal: AbortSignal): Promise<boolean> {
    for (;;) {
      const limits = this.#rate_limits;
      if (await limits.admit(items, queue, signal)) return true;
      if (signal.aborted || limits === this.#rate_limits) return false;
    }
  }

  #makeRateLimits(files: TopicFiles, queues: readonly AssignedQueue[], before: RateLimits | null): RateLimits {
    return new RateLimits(files, queues, this.#store_client, this.#options.log, this.#stopped.signal, before);
  }

  /**
   * Fetches no more, lets running handlers finish for `grace_ms` milliseconds at most, acknowledges what is finished,
   * and closes the connections. Takes at most `STOP_MARGIN_MS` longer than the grace, even if no server answers.
   * With `out_of_memory`, handlers that are cut off count as crashed, because one of their items may be the cause.
   */
  async stop(grace_ms: number, out_of_memory = false): Promise<void> {
    this.#out_of_memory = out_of_memory;
    this.#stopping = true;
    let timer: NodeJS.Timeout | undefined;
    const overdue = new Promise<void>((resolve) => {
      timer = startTimer(resolve, grace_ms + STOP_MARGIN_MS);
    });
    const queues = [...[...this.#served.values()].map(({ queue }) => queue), ...this.#leaving.values()];
    await Promise.race([Promise.all(queues.map((queue) => queue.stop(grace_ms))), overdue]);
    this.#stopped.abort();
    // Locks that were asked for when the queues were given up may come yet.
    const let_go = new AbortController();
    await Promise.race([this.#locks.close(), pause(LET_GO_MS, let_go.signal), overdue]);
    let_go.abort();
    clearTimeout(timer);
    await this.#client.close();
  }
}

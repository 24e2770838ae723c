import type { Logger } from '../../common/diagnostics/logger.js';
import { pause } from '../../common/time/backoff.js';
import type { HeldLock } from '../../lock_client/held_lock.js';
import type { AcquireOptions } from '../../lock_client/lock_client.js';
import { LockError } from '../../lock_client/lock_error.js';
import { type AssignedQueue, type QueueStatus, queueKey, type ServedQueue } from '../assigned_queue.js';
import { consumer_events } from '../events.js';

/** Wait after a failed attempt to acquire the lock. */
const RETRY_MS = 1_000;
/**
 * How long `progress` reports a lock server failure. It is longer than the next attempt takes to fail, so the error
 * stays visible throughout an outage.
 */
const FAILURE_SHOWN_MS = 10_000;

type Lock = Pick<HeldLock, 'token' | 'lost' | 'release'>;

/** The part of `PullLoop` that a locked queue uses. */
export interface Loop extends ServedQueue {
  /** Stops at once, without acknowledging anything. */
  abandon(): Promise<void>;
  /** Resolves when the aborted handlers have finished. */
  idle(): Promise<void>;
}

/** Dependencies of a `LockedQueue`. */
export interface LockedQueueOptions {
  readonly queue: AssignedQueue;
  readonly topic_id: number;
  readonly locks: { acquire(key: string, options: AcquireOptions): Promise<Lock> };
  /** Returns the lock's lease, which is how long other consumers wait if this process dies. */
  readonly lease_ms: () => number;
  /** Creates a loop that sends the fencing token with each Get. */
  readonly makeLoop: (fence_token: bigint) => Loop;
  readonly logger: Logger;
}

/** Returns the lock key of a queue and consumer group, in the format of the C++ original. */
export function lockKey(topic_id: number, { consumer_group_id, store_id, queue_id }: AssignedQueue): string {
  return `${topic_id}-${consumer_group_id}-${store_id}-${queue_id}`;
}

/**
 * Serves a queue only while holding its lock, so that a consumer group never has two consumers on one queue. Each Get
 * carries the lock's fencing token, so the store rejects a process that stalled and lost the lock without noticing.
 */
export class LockedQueue implements ServedQueue {
  readonly #options: LockedQueueOptions;
  readonly #stop = new AbortController();
  #grace_ms = 0;
  #loop: Loop | null = null;
  #done: Promise<void> | undefined;
  #failure: { readonly message: string; readonly at_ms: number } | null = null;

  constructor(options: LockedQueueOptions) {
    this.#options = options;
  }

  get progress(): QueueStatus {
    if (this.#loop !== null) return this.#loop.progress;
    const failure = this.#failure;
    const is_failing = failure !== null && performance.now() - failure.at_ms < FAILURE_SHOWN_MS;
    return {
      acknowledged: null,
      fetched: null,
      in_flight: 0,
      waits_for_lock: true,
      standby: false,
      error: is_failing ? `its lock cannot be acquired: ${failure.message}` : null,
      blocked_by: null,
      ...this.#options.queue,
    };
  }

  /** Starts waiting for the lock. */
  start(): void {
    this.#done ??= this.#run();
  }

  /** Stops the loop, which acknowledges the finished items, and then releases the lock. */
  async stop(grace_ms: number): Promise<void> {
    // A second call may shorten the grace.
    if (this.#stop.signal.aborted) void this.#loop?.stop(grace_ms);
    this.#grace_ms = grace_ms;
    this.#stop.abort();
    await this.#done;
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      const lock = await this.#acquire();
      if (lock !== null) await this.#serve(lock);
      else await pause(RETRY_MS, signal);
    }
  }

  /** Resolves to null if the lock servers failed or `stop` was called. */
  async #acquire(): Promise<Lock | null> {
    const { queue, topic_id, locks, lease_ms, logger } = this.#options;
    const { signal } = this.#stop;
    try {
      return await locks.acquire(lockKey(topic_id, queue), { lease_ms: lease_ms(), signal });
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
      if (signal.aborted) return null;
      this.#failure = { message: error.message, at_ms: performance.now() };
      consumer_events.lock_fail.publish({ ...queue, ret: error.ret });
      logger.warn({ queue: queueKey(queue), error: error.message }, 'cannot acquire queue lock');
      return null;
    }
  }

  async #serve(lock: Lock): Promise<void> {
    const { queue, makeLoop, logger } = this.#options;
    const loop = makeLoop(lock.token);
    this.#loop = loop;
    this.#failure = null;
    consumer_events.lock.publish({ ...queue, token: lock.token });
    loop.start();
    await firstOf(lock.lost, this.#stop.signal);
    const stopping = lock.lost.aborted ? Promise.resolve() : loop.stop(this.#grace_ms);
    const stopped = new AbortController();
    await Promise.race([stopping, firstOf(lock.lost, stopped.signal)]);
    stopped.abort();
    if (lock.lost.aborted) {
      consumer_events.lock_lost.publish(queue);
      logger.warn({ queue: queueKey(queue) }, 'queue lock lost; items in flight will be redelivered');
      await loop.abandon();
    }
    await stopping;
    this.#loop = null;
    await this.#release(lock);
    // This process may get the lock and the same items again, so wait until the old handlers have ended. Otherwise two
    // handlers could run for one key at once.
    await Promise.race([loop.idle(), firstOf(this.#stop.signal)]);
  }

  async #release(lock: Lock): Promise<void> {
    try {
      await lock.release();
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
      const fields = { queue: queueKey(this.#options.queue), error: error.message };
      this.#options.logger.warn(fields, 'cannot release queue lock; its lease will expire');
    }
  }
}

function firstOf(...signals: readonly AbortSignal[]): Promise<void> {
  const any = AbortSignal.any([...signals]);
  return new Promise((resolve) => {
    if (any.aborted) resolve();
    else any.addEventListener('abort', () => resolve(), { once: true });
  });
}

/**
 * A queue that is served only while this consumer holds its lock, so that no group has two consumers on one queue. The token of the lock
 * goes with each Get: who lost the lock without noticing, because its process slept, is refused by the store.
 */

import { pause } from '../../common/backoff.js';
import type { HeldLock } from '../../lock_client/held_lock.js';
import type { AcquireOptions } from '../../lock_client/lock_client.js';
import { LockError } from '../../lock_client/lock_error.js';
import { type AssignedQueue, type Log, type QueueProgress, queueKey, type ServedQueue } from '../assigned_queue.js';
import { consumer_events } from '../events.js';

/** Wait after lock servers failed to answer, in milliseconds. */
const RETRY_MS = 1_000;
/** A failure of the lock servers is reported for this long, in milliseconds: more than the next try takes to fail. */
const FAILURE_SHOWN_MS = 10_000;

type Lock = Pick<HeldLock, 'token' | 'lost' | 'release'>;

/** Serves a queue, as a pull loop does. */
export interface Loop extends ServedQueue {
  /** Ends at once and acknowledges nothing. */
  abandon(): Promise<void>;
  /** Resolves when handlers that were told to end have done so. */
  idle(): Promise<void>;
}

export interface LockedQueueParts {
  readonly queue: AssignedQueue;
  readonly topic_id: number;
  readonly locks: { acquire(key: string, options: AcquireOptions): Promise<Lock> };
  /** How long others wait if this process dies, in milliseconds. */
  readonly lease_ms: () => number;
  /** A loop whose Gets carry the token. */
  readonly makeLoop: (fence_token: bigint) => Loop;
  readonly log: Log;
}

/** Name of the lock of a queue and consumer group: that of the original. */
export function lockKey(topic_id: number, { consumer_group_id, store_id, queue_id }: AssignedQueue): string {
  return `${topic_id}-${consumer_group_id}-${store_id}-${queue_id}`;
}

/** See the head of this file. */
export class LockedQueue implements ServedQueue {
  readonly #parts: LockedQueueParts;
  readonly #stop = new AbortController();
  #grace_ms = 0;
  #loop: Loop | null = null;
  #done: Promise<void> | undefined;
  #failure: { readonly message: string; readonly at_ms: number } | null = null;

  constructor(parts: LockedQueueParts) {
    this.#parts = parts;
  }

  get progress(): QueueProgress {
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
      ...this.#parts.queue,
    };
  }

  /** Begins to wait for the lock. */
  start(): void {
    this.#done ??= this.#run();
  }

  /** Finishes and acknowledges what is in work, as a loop does, then lets others have the lock. */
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

  /** Null if the lock servers failed, or the queue is given up. */
  async #acquire(): Promise<Lock | null> {
    const { queue, topic_id, locks, lease_ms, log } = this.#parts;
    const { signal } = this.#stop;
    try {
      return await locks.acquire(lockKey(topic_id, queue), { lease_ms: lease_ms(), signal });
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
      if (signal.aborted) return null;
      this.#failure = { message: error.message, at_ms: performance.now() };
      consumer_events.lock_fail.publish({ ...queue, ret: error.ret });
      log('warn', `queue ${queueKey(queue)} is not served: no lock: ${error.message}`);
      return null;
    }
  }

  async #serve(lock: Lock): Promise<void> {
    const { queue, makeLoop, log } = this.#parts;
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
      log('warn', `queue ${queueKey(queue)} is given up: its lock is lost; what is in work is delivered again`);
      await loop.abandon();
    }
    await stopping;
    this.#loop = null;
    await this.#release(lock);
    // Its items may come again right here: not beside a handler that goes on with one of their key.
    await Promise.race([loop.idle(), firstOf(this.#stop.signal)]);
  }

  async #release(lock: Lock): Promise<void> {
    try {
      await lock.release();
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
      const what = `the lock of queue ${queueKey(this.#parts.queue)} ends with its lease`;
      this.#parts.log('warn', `${what}: ${error.message}`);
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

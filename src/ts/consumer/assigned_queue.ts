import type { LogLevel } from '../common/logger.js';

/** One (group, store, queue) that a consumer serves. */
export interface AssignedQueue {
  readonly consumer_group_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  /** "ip:port" of this consumer, where it serves the queue only because its own consumer does not poll. */
  readonly taken_over_by?: string;
}

/** A queue and the lock under which it is served. */
export interface FencedQueue extends AssignedQueue {
  /** 0n without a lock. */
  readonly fence_token: bigint;
}

/** Where a queue stands at the consumer that serves it; a cursor is null before there is one. */
export interface QueueProgress extends AssignedQueue {
  /** What the store holds for acknowledged. */
  readonly acknowledged: number | null;
  /** Up to where items were fetched. */
  readonly fetched: number | null;
  /** Items that were fetched and are not done with. */
  readonly in_flight: number;
  /** Nothing is fetched yet: somebody else has the lock of the queue, or no lock server answers. */
  readonly waits_for_lock: boolean;
  /** Another process serves the queue, and this one takes over when that one stops. */
  readonly standby: boolean;
  /** Why the queue is not served: its store or its lock servers fail. Null if they work. */
  readonly error: string | null;
  /** Cursor of the unfinished item that keeps the queue from fetching although more handlers could run; null if none does. */
  readonly blocked_by: number | null;
}

/** A queue that is being served. */
export interface ServedQueue {
  readonly progress: QueueProgress;
  start(): void;
  /** Serves no more, lets running handlers finish for `grace_ms` milliseconds at most, acknowledges what is finished. */
  stop(grace_ms: number): Promise<void>;
}

/** A text that names the queue, unique within a topic. */
export function queueKey({ consumer_group_id, store_id, queue_id }: AssignedQueue): string {
  return `${consumer_group_id}/${store_id}/${queue_id}`;
}

export type { LogLevel };

/** Takes a line for the consumer's log. */
export type Log = (level: LogLevel, line: string) => void;

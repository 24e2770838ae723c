/**
 * The consumer's events, published on `node:diagnostics_channel` so that metrics and tracing can attach from outside.
 * Channels are local to a process. With worker processes, subscribe to queue and handler events in a handler module,
 * and to `assign` and `worker_exit` in the parent.
 */
import { EventChannel } from '../common/diagnostics/event_channel.js';
import type { AssignedQueue } from './assigned_queue.js';
import { attemptOf, type DeliveredItem } from './dispatch/consumed_item.js';
import type { HandlerResult } from './handler.js';

/** Identifies the item that an event is about. */
export interface EventItem extends AssignedQueue {
  readonly cursor_id: bigint;
  readonly pub_id: number;
  readonly handle_id: number;
  readonly uin: bigint;
  readonly attempt: number;
}

/** The payload of each consumer event, by event name. */
export interface ConsumerEvents {
  /** The assignment was set or changed. `queues` is the complete new list. */
  readonly assign: { readonly queues: readonly AssignedQueue[] };
  /** The queue's lock was acquired, and serving starts. */
  readonly lock: AssignedQueue & { readonly token: bigint };
  /** The lock servers failed or refused the request. Not published while another consumer holds the lock. */
  readonly lock_fail: AssignedQueue & { readonly ret: number };
  /** The lock was lost while the queue was being served. */
  readonly lock_lost: AssignedQueue;
  /** A Get is about to be sent. */
  readonly get: AssignedQueue & { readonly limit: number };
  /** A Get failed with the return code `ret`. */
  readonly get_fail: AssignedQueue & { readonly ret: number };
  /** A Get succeeded. `in_flight` counts the unacknowledged items of earlier Gets. */
  readonly get_succ: AssignedQueue & { readonly items: number; readonly in_flight: number };
  /** The next Get is delayed by up to `wait_ms`, for example after a failure or a small or empty result. */
  readonly pause: AssignedQueue & { readonly wait_ms: number };
  /**
   * Items were skipped because they match a skip rule, are addressed to other consumer groups, or are in a queue with
   * `drop_all`.
   */
  readonly skip: AssignedQueue & { readonly items: number; readonly drop_all: boolean };
  /** An item is about to be passed to its handler. */
  readonly handle: EventItem;
  /** An item's handler has finished, or counts as hung. */
  readonly handle_end: EventItem & {
    readonly result: HandlerResult;
    readonly elapsed_ms: number;
    readonly hung: boolean;
  };
  /** Items are subject to a rate limit, and wait for tokens. */
  readonly throttle: AssignedQueue & { readonly items: number };
  /** A failed item was stored in its next retry queue. */
  readonly retry: EventItem;
  /** An item was stored as a dead letter. */
  readonly dead_letter: EventItem & { readonly ret: number; readonly reason: string };
  /** A worker process has started serving its queues. */
  readonly worker_run: { readonly pid: number; readonly queues: number };
  /** A worker process has exceeded its memory or age limit. */
  readonly worker_limit: { readonly pid: number; readonly reason: string };
  /** A worker process has exited and will be replaced. */
  readonly worker_exit: { readonly worker: number; readonly reason: string };
}

function event<Name extends keyof ConsumerEvents>(name: Name): EventChannel<ConsumerEvents[Name]> {
  return new EventChannel(`phxqueue:consumer:${name}`);
}

/** The channels of the consumer's events, by event name. */
export const consumer_events: { readonly [Name in keyof ConsumerEvents]: EventChannel<ConsumerEvents[Name]> } = {
  assign: event('assign'),
  lock: event('lock'),
  lock_fail: event('lock_fail'),
  lock_lost: event('lock_lost'),
  get: event('get'),
  get_fail: event('get_fail'),
  get_succ: event('get_succ'),
  pause: event('pause'),
  skip: event('skip'),
  handle: event('handle'),
  handle_end: event('handle_end'),
  throttle: event('throttle'),
  retry: event('retry'),
  dead_letter: event('dead_letter'),
  worker_run: event('worker_run'),
  worker_limit: event('worker_limit'),
  worker_exit: event('worker_exit'),
};

/** Builds the fields that identify an item in an event. */
export function eventItem(item: DeliveredItem, queue: AssignedQueue): EventItem {
  const { cursor_id, pub_id, meta } = item;
  return {
    cursor_id,
    pub_id,
    handle_id: meta?.handle_id ?? 0,
    uin: meta?.uin ?? 0n,
    attempt: attemptOf(item),
    ...queue,
  };
}

/**
 * What a consumer does, as it happens: channels of node:diagnostics_channel, so that metrics and traces attach from
 * outside. They are those of the process in which it happens: with workers, what concerns queues and handlers is heard
 * there (subscribe in a handler's module), what concerns workers in their parent.
 */
import { EventChannel } from '../common/event_channel.js';
import type { AssignedQueue } from './assigned_queue.js';
import { attemptOf, type DeliveredItem } from './dispatch/consumed_item.js';
import type { HandlerResult } from './handler.js';

/** An item in an event. */
export interface EventItem extends AssignedQueue {
  readonly cursor_id: bigint;
  readonly pub_id: number;
  readonly handle_id: number;
  readonly uin: bigint;
  readonly attempt: number;
}

/** What each event carries, by its name. */
export interface ConsumerEvents {
  /** These queues are to be served from now on, and no others. */
  readonly assign: { readonly queues: readonly AssignedQueue[] };
  /** The lock of a queue is held: it is served now. */
  readonly lock: AssignedQueue & { readonly token: bigint };
  /** It cannot be had: the lock servers do not answer, or refuse. Not told while another consumer holds it. */
  readonly lock_fail: AssignedQueue & { readonly ret: number };
  /** It was lost while the queue was served. */
  readonly lock_lost: AssignedQueue;
  /** A Get is about to be sent. */
  readonly get: AssignedQueue & { readonly limit: number };
  readonly get_fail: AssignedQueue & { readonly ret: number };
  /** A Get came back; `in_flight`: items of earlier ones that are not acknowledged yet. */
  readonly get_succ: AssignedQueue & { readonly items: number; readonly in_flight: number };
  /** The queue rests before its next Get, for so long at most: after a failure, or after none or few items. */
  readonly pause: AssignedQueue & { readonly wait_ms: number };
  /** Items were passed over, by a skip rule or because the queue drops all. */
  readonly skip: AssignedQueue & { readonly items: number; readonly drop_all: boolean };
  /** A handler is about to get an item. */
  readonly handle: EventItem;
  /** A handler is done with an item, or was given up. */
  readonly handle_end: EventItem & {
    readonly result: HandlerResult;
    readonly elapsed_ms: number;
    readonly hung: boolean;
  };
  /** Items come under a rate limit, and wait until it lets them through. */
  readonly throttle: AssignedQueue & { readonly items: number };
  /** A failed item is in its next retry queue. */
  readonly retry: EventItem;
  /** An item is among the dead letters. */
  readonly dead_letter: EventItem & { readonly ret: number; readonly reason: string };
  /** A worker process begins to serve its queues. */
  readonly worker_run: { readonly pid: number; readonly queues: number };
  /** A worker process holds more memory, or has lived for longer, than it may. */
  readonly worker_limit: { readonly pid: number; readonly reason: string };
  /** A worker process is gone, and another one is to follow. */
  readonly worker_exit: { readonly worker: number; readonly reason: string };
}

function event<Name extends keyof ConsumerEvents>(name: Name): EventChannel<ConsumerEvents[Name]> {
  return new EventChannel(`phxqueue:consumer:${name}`);
}

/** The channels, by the names of their events. */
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

/** What events say of an item. */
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

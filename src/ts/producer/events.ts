/**
 * What a producer does, as it happens: channels of node:diagnostics_channel, so that metrics and traces attach from
 * outside. docs/guide.md lists them.
 */
import { EventChannel } from '../common/event_channel.js';
import type { EnqueueItem } from './item.js';

/** A request to a store. */
export interface AddEvent {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly items: number;
  readonly bytes: number;
}

/** What each event carries, by its name. */
export interface ProducerEvents {
  /** A call of `enqueue` or `enqueueAll` begins; `given`: its items, as the caller handed them in. */
  readonly enqueue: {
    readonly topic_id: number;
    readonly items: number;
    readonly bytes: number;
    readonly given: readonly EnqueueItem[];
  };
  /** It ended; `failed` items of it are not known to be in a queue. */
  readonly enqueue_end: {
    readonly topic_id: number;
    readonly items: number;
    readonly failed: number;
    readonly elapsed_ms: number;
  };
  /** Items were refused before anything was sent: too large, malformed, or too many on their way. */
  readonly refuse: { readonly items: number; readonly ret: number };
  /** The configuration has no queue or store for an item; `ret` -10109: its retry chain is at its end. */
  readonly select_fail: {
    readonly topic_id: number;
    readonly pub_id: number;
    readonly count: number;
    readonly ret: number;
  };
  /** Items go nowhere: their queue drops all. */
  readonly drop: { readonly topic_id: number; readonly queue_id: number; readonly items: number };
  /** A request is about to be sent. */
  readonly add: AddEvent;
  readonly add_succ: AddEvent & { readonly cursor_id: bigint; readonly elapsed_ms: number };
  readonly add_fail: AddEvent & {
    readonly ret: number;
    readonly outcome_unknown: boolean;
    readonly elapsed_ms: number;
  };
  /** A store failed so many times in a row, and is avoided; it takes items again. */
  readonly block: {
    readonly topic_id: number;
    readonly store_id: number;
    readonly failures: number;
    readonly ret: number;
  };
  readonly unblock: { readonly topic_id: number; readonly store_id: number };
  /** Items are sent again. `attempt` counts from 1 within a round; 0: a new round, after a wait for a master. */
  readonly retry: { readonly topic_id: number; readonly items: number; readonly attempt: number };
}

function event<Name extends keyof ProducerEvents>(name: Name): EventChannel<ProducerEvents[Name]> {
  return new EventChannel(`phxqueue:producer:${name}`);
}

/** The channels, by the names of their events. */
export const producer_events: { readonly [Name in keyof ProducerEvents]: EventChannel<ProducerEvents[Name]> } = {
  enqueue: event('enqueue'),
  enqueue_end: event('enqueue_end'),
  refuse: event('refuse'),
  select_fail: event('select_fail'),
  drop: event('drop'),
  add: event('add'),
  add_succ: event('add_succ'),
  add_fail: event('add_fail'),
  block: event('block'),
  unblock: event('unblock'),
  retry: event('retry'),
};

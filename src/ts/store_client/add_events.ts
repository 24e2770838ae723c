/** The event channels of Add requests. They are public as part of `producer_events`. */
import { EventChannel } from '../common/diagnostics/event_channel.js';

/** Describes one Add: a request to append items to a queue. */
export interface AddEvent {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly items: number;
  readonly bytes: number;
}

/** The payload of each Add event, by event name. */
export interface AddEvents {
  /** An Add is about to be sent. */
  readonly add: AddEvent;
  /** An Add succeeded. `cursor_id` is the cursor of its first item. */
  readonly add_succ: AddEvent & { readonly cursor_id: bigint; readonly elapsed_ms: number };
  /** An Add failed with the return code `ret`. */
  readonly add_fail: AddEvent & {
    readonly ret: number;
    readonly outcome_unknown: boolean;
    readonly elapsed_ms: number;
  };
}

/** The channels that `StoreClient` publishes to, by event name. */
export const ADD_EVENTS: { readonly [Name in keyof AddEvents]: EventChannel<AddEvents[Name]> } = {
  add: new EventChannel('phxqueue:producer:add'),
  add_succ: new EventChannel('phxqueue:producer:add_succ'),
  add_fail: new EventChannel('phxqueue:producer:add_fail'),
};

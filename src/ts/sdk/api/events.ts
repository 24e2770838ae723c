/** The diagnostics channels of the SDK. `phxqueue/opentelemetry` makes spans from them. */
import { EventChannel } from '../../common/diagnostics/event_channel.js';
import { type SendEvent, send_events } from '../sending/send_events.js';
import type { Message } from './message.js';

/** A worker is about to call its handler. */
export interface HandleEvent {
  readonly queue: string;
  readonly group: string;
  /** The URL of the server that the client uses at this moment. A failover may still change it. */
  readonly url?: string | undefined;
  readonly message: Message;
  /**
   * Calls the handler. A subscriber may wrap this function, for example to set an asynchronous context. Its promise
   * also resolves when a workflow is suspended, and rejects when a timeout or `close` ends the wait for the handler.
   */
  run: () => unknown;
}

/** A worker of `Queue.workBatch` is about to call its handler. */
export interface HandleBatchEvent extends Omit<HandleEvent, 'message'> {
  readonly messages: readonly Message[];
}

/** The diagnostics channels of `Queue`: one event for each message that is sent or handled, and one for each batch. */
export const queue_events: {
  readonly send: EventChannel<SendEvent>;
  readonly handle: EventChannel<HandleEvent>;
  readonly handleBatch: EventChannel<HandleBatchEvent>;
} = {
  send: send_events,
  handle: new EventChannel('phxqueue:queue:handle'),
  handleBatch: new EventChannel('phxqueue:queue:handle_batch'),
};

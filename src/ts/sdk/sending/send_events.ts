/** The diagnostics channel of sends, which applications know as `queue_events.send`. */

import { EventChannel } from '../../common/diagnostics/event_channel.js';
import type { SentMessage } from './send_request.js';

/** The start of a send, published in the caller's asynchronous context. */
export interface SendEvent {
  readonly queue: string;
  /** The URL of the server that the client uses at this moment. A failover may still change it. */
  readonly url?: string | undefined;
  readonly key: string | undefined;
  /** The headers to send. A subscriber may add some. */
  readonly headers: Record<string, string>;
  /** The outcome. A subscriber that uses it must handle its rejection. */
  readonly outcome: Promise<SentMessage>;
}

/** Publishes one event for each message that is sent. */
export const send_events = new EventChannel<SendEvent>('phxqueue:queue:send');

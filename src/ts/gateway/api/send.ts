/** The way from the gateway to the stores, for the messages of both the HTTP API and SQS. */
import type { QueueEntry } from '../../protocol/messages.js';
import { checkBatch, checkMessage } from '../../protocol/queues/limits.js';
import type { OutgoingMessage, ProducerSequence, SendResult } from '../../store_client/queues/sender.js';
import type { SourceSequence } from '../../store_client/queues/source_client.js';
import type { GatewayContext } from './route.js';

/** A message that a request has described. */
export interface UncheckedMessage extends OutgoingMessage {
  readonly body: Uint8Array;
  readonly headers: readonly { readonly name: string; readonly value: Uint8Array }[];
  readonly handle_id: number | undefined;
}

/** A message that is within the limits. */
export interface ApiMessage extends UncheckedMessage {
  /** The size that counts towards the limit of a batch. */
  readonly bytes: number;
}

/** Options of {@link sendMessages}. */
export interface ApiSendOptions {
  readonly producer?: ProducerSequence | undefined;
  readonly source?: SourceSequence | undefined;
  /** Throws if the request does not suit this kind of queue. */
  readonly checkQueue?: (queue: QueueEntry) => void;
}

/** Checks a message against the limits. Throws QueueError, with the message's invalid field. */
export function toApiMessage(message: UncheckedMessage): ApiMessage {
  return Object.assign(message, { bytes: checkMessage(message) });
}

/** Sends messages to a named queue or a pub. Resolves to the queue that got them, and the outcome of each message. */
export function sendMessages(
  { client, pubs }: GatewayContext,
  name: string,
  messages: readonly ApiMessage[],
  { producer, source, checkQueue }: ApiSendOptions = {},
): Promise<{ queue: QueueEntry; results: SendResult[] }> {
  return client.catalog.withQueue(name, undefined, async (queue) => {
    checkQueue?.(queue);
    if (queue.pub_id !== 0 && source === undefined) return { queue, results: await pubs.send(queue, messages) };
    checkBatch(
      messages.length,
      messages.reduce((sum, { bytes }) => sum + bytes, 0),
    );
    if (source !== undefined) return { queue, results: await client.sources.sendChecked(queue, messages, source) };
    return { queue, results: await client.sendChecked(queue, messages, { producer }) };
  });
}

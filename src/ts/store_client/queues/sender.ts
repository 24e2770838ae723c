import type { Init, QueueEntry, QueueMessage } from '../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../protocol/queues/errors.js';
import { formatMessageId } from '../../protocol/queues/ids.js';
import { checkBatch, checkMessage } from '../../protocol/queues/limits.js';
import type { CatalogClient } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { partitionOf } from './partitioning.js';

/** A message to send. */
export type OutgoingMessage = Init<Omit<QueueMessage, 'sent_at_ms' | 'origin' | 'buffer_type'>>;

/** Numbers the messages of a send, so that the store recognizes them if they are sent again. */
export interface ProducerSequence {
  /** A random 64-bit number other than 0. */
  readonly id: bigint;
  /** The number of the first message, from 1. The others follow. */
  readonly first_sequence: number;
  /** The producer will not send a lower number to this queue again. */
  readonly settled_below: number;
}

/** Options of a send. */
export interface SendOptions extends CallOptions {
  /**
   * Lets a caller repeat a whole send without duplicates.
   * @default the client's own numbers, which cover the client's retries
   */
  readonly producer?: ProducerSequence | undefined;
}

/** The outcome for one message. The messages of one partition succeed or fail together. */
export type SendResult =
  | { readonly id: string; readonly duplicate: boolean; readonly error?: undefined }
  | { readonly error: QueueError };

/** The messages of a send that go to one partition. */
interface Part {
  readonly positions: number[];
  readonly messages: OutgoingMessage[];
  readonly sequences: number[];
}

/** Sends messages to named queues. The order of a key holds within one call, and between calls that do not overlap. */
export class Sender {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #producer_id: bigint;
  #next_sequence = 1;
  /** The first sequence numbers of the sends in progress, ascending, by queue name. */
  readonly #open = new Map<string, Set<number>>();

  constructor(connection: QueueConnection, catalog: CatalogClient) {
    const { environment } = connection;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#producer_id = BigInt.asUintN(64, (BigInt(environment.random()) << 32n) ^ BigInt(environment.random())) || 1n;
  }

  /** Resolves to the outcome of each message. Rejects, and sends nothing, if a message is invalid or there is no queue. */
  async send(name: string, messages: readonly OutgoingMessage[], options: SendOptions = {}): Promise<SendResult[]> {
    const bytes = messages.reduce((sum, message) => sum + checkMessage(message), 0);
    checkBatch(messages.length, bytes);
    if (options.producer !== undefined) return this.#send(name, messages, checkProducer(options.producer), options);
    const first_sequence = this.#next_sequence;
    this.#next_sequence += Math.max(1, messages.length);
    const open = this.#open.get(name) ?? new Set<number>();
    this.#open.set(name, open.add(first_sequence));
    try {
      const [settled_below = first_sequence] = open;
      return await this.#send(name, messages, { id: this.#producer_id, first_sequence, settled_below }, options);
    } finally {
      open.delete(first_sequence);
      if (open.size === 0) this.#open.delete(name);
    }
  }

  #send(
    name: string,
    messages: readonly OutgoingMessage[],
    producer: ProducerSequence,
    options: CallOptions,
  ): Promise<SendResult[]> {
    const { id: producer_id, settled_below } = producer;
    return this.#catalog.withQueue(name, options, async (queue) => {
      if (queue.pub_id !== 0)
        throw new QueueError('defined_in_files', `"${name}" is a pub: send to it with a Producer`);
      const results = new Array<SendResult>(messages.length);
      const calls = Array.from(split(queue, messages, producer), async ([index, { positions, ...part }]) => {
        try {
          const request = { producer_id, settled_below, ...part };
          const { ids, duplicates } = await this.#connection.callPartition('Send', { queue, index }, request, options);
          for (const [at, position] of positions.entries()) {
            const id = formatMessageId(queue, { index, id: ids[at] ?? 0 });
            results[position] = { id, duplicate: duplicates[at] === true };
          }
        } catch (error) {
          if (!(error instanceof QueueError) || hasReason(error, 'queue_not_found')) throw error;
          for (const position of positions) results[position] = { error };
        }
      });
      await Promise.all(calls);
      return results;
    });
  }
}

function split(queue: QueueEntry, messages: readonly OutgoingMessage[], producer: ProducerSequence): Map<number, Part> {
  const parts = new Map<number, Part>();
  for (const [position, message] of messages.entries()) {
    const sequence = producer.first_sequence + position;
    const index = partitionOf(queue, message, producer.id, sequence);
    const part = parts.get(index) ?? { positions: [], messages: [], sequences: [] };
    parts.set(index, part);
    part.positions.push(position);
    part.messages.push(message);
    part.sequences.push(sequence);
  }
  return parts;
}

function checkProducer(producer: ProducerSequence): ProducerSequence {
  const { id, first_sequence, settled_below } = producer;
  checkArgument(id > 0n && id === BigInt.asUintN(64, id), 'the producer id must be from 1 to 2^64 - 1');
  checkInteger('first_sequence', first_sequence, 1, 2 ** 52);
  checkInteger('settled_below', settled_below, 0, first_sequence);
  return producer;
}

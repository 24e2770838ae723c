import { tryPromise } from '../../common/try_promise.js';
import type { Init, QueueEntry, QueueMessage, SendResponse } from '../../protocol/messages.js';
import { ASSUMED_AGE_MS } from '../../protocol/queues/change_stamp.js';
import type { CheckedRecord } from '../../protocol/queues/checked_record.js';
import { checkArgument, checkInteger, QueueError } from '../../protocol/queues/errors.js';
import { messageIdFormatter } from '../../protocol/queues/ids.js';
import { checkBatch } from '../../protocol/queues/limits.js';
import { checkMessage, newestFeatureOf } from '../../protocol/queues/message.js';
import type { CatalogClient } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { partitionOf } from './partitioning.js';
import { type Numbering, SendWindow } from './send_window.js';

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
  /** Whether an earlier attempt may have been stored. The store then refuses the send unless it can tell. */
  readonly repeated?: boolean | undefined;
}

/** Options of a send. */
export interface SendOptions extends CallOptions {
  /**
   * Lets a caller repeat a whole send without duplicates.
   * @default the client's own numbers, which cover the client's retries
   */
  readonly producer?: ProducerSequence | undefined;
}

/**
 * The outcome for one message. The messages of one partition succeed or fail together. `duplicate` means that the
 * message's `dedup_id` or the caller's sequence number was already stored, possibly by an attempt of the same call.
 */
export type SendResult =
  | { readonly id: string; readonly duplicate: boolean; readonly error?: undefined }
  | { readonly error: QueueError };

/** The messages of a send that go to one partition, and their positions in the send. */
export interface PartitionBatch<Message = OutgoingMessage> {
  readonly positions: number[];
  readonly messages: Message[];
}

/** What has become of the messages of a send that went to one partition. */
export type PartitionOutcome = { readonly index: number; readonly positions: readonly number[] } & (
  | { readonly stored: Init<SendResponse>; readonly error?: undefined }
  | { readonly error: QueueError }
);

/** Sends messages to named queues. The order of a key holds within one call, and between calls that do not overlap. */
export class PartitionSender {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #producer_id: bigint;
  /** The number of messages so far, which spreads those without a key over the partitions. */
  #count = 0;
  /** No window has used this sequence number or a higher one, so a new window can start here. */
  #unused_sequence = 1;
  /** The windows of the partitions with sends in progress, by "queue uid:index". */
  readonly #windows = new Map<string, SendWindow>();

  constructor(connection: QueueConnection, catalog: CatalogClient) {
    const { environment } = connection;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#producer_id = BigInt.asUintN(64, (BigInt(environment.random()) << 32n) ^ BigInt(environment.random())) || 1n;
  }

  /**
   * Resolves to the outcome of each message. Rejects, and sends nothing, if a message is invalid or there is no queue.
   */
  async send(name: string, messages: readonly OutgoingMessage[], options: SendOptions = {}): Promise<SendResult[]> {
    checkBatch(
      messages.length,
      messages.reduce((sum, message) => sum + checkMessage(message), 0),
    );
    return this.#catalog.withQueue(name, options, (queue) => this.sendChecked(queue, messages, options));
  }

  /** Like `send`, for messages that have passed `checkMessage` and `checkBatch`. Call it inside `withQueue`. */
  async sendChecked(
    queue: QueueEntry,
    messages: readonly OutgoingMessage[],
    options: SendOptions,
  ): Promise<SendResult[]> {
    const { producer } = options;
    if (producer !== undefined) checkProducer(producer);
    if (queue.pub_id !== 0) {
      throw new QueueError('defined_in_files', `"${queue.name}" is a pub: send to it with a Producer`);
    }
    const first_number = producer?.first_sequence ?? this.#count + 1;
    this.#count += messages.length;
    const parts = splitByPartition(queue, messages, producer?.id ?? this.#producer_id, first_number);
    const results = new Array<SendResult>(messages.length);
    for (const outcome of await this.#sendParts(queue, parts, (index, part) =>
      this.#sendPart(queue, index, part, options),
    )) {
      const idOf = messageIdFormatter(queue, outcome.index);
      for (const [at, position] of outcome.positions.entries()) {
        // The client's own retry is no duplicate from the caller's point of view.
        const is_identified = producer !== undefined || Boolean(messages[position]?.dedup_id);
        results[position] =
          outcome.error === undefined
            ? {
                id: idOf(outcome.stored.ids?.[at] ?? 0),
                duplicate: is_identified && outcome.stored.duplicates?.[at] === true,
              }
            : { error: outcome.error };
      }
    }
    return results;
  }

  /** Like `sendChecked`, for the records of a named queue. It formats no ids, and throws if `producer` is invalid. */
  sendRecords(
    queue: QueueEntry,
    records: readonly CheckedRecord[],
    producer: ProducerSequence,
  ): Promise<PartitionOutcome[]> {
    checkProducer(producer);
    const { id: producer_id, first_sequence } = producer;
    const parts = splitByPartition(queue, records, producer_id, first_sequence);
    return this.#sendParts(queue, parts, (index, { messages, positions }) => {
      const { sequences, settled_below, age_ms = 0 } = numberingOf(producer, positions);
      const call = (): Promise<Init<SendResponse>> => {
        const target = this.#connection.targetOf({ queue, index });
        // biome-ignore format: the fields share lines.
        return this.#connection.callMaster('Send', { queue, index }, {
          target, messages, producer_id, sequences, settled_below, age_ms,
          source: '', durable_source: undefined, waiting_source: '', is_return: false, is_awaited: false, has_children: false,
          from_step_hashes: [], has_records: true,
        });
      };
      return this.#checkLevel(queue, index, messages)?.then(call) ?? call();
    });
  }

  /** Rejects if the queue is gone, or if this node is cut off from all its stores. */
  #sendParts<Message>(
    queue: QueueEntry,
    parts: ReadonlyMap<number, PartitionBatch<Message>>,
    send: (index: number, part: PartitionBatch<Message>) => Promise<Init<SendResponse>>,
  ): Promise<PartitionOutcome[]> {
    return new Promise((resolve, reject) => {
      const outcomes: PartitionOutcome[] = [];
      const add = (outcome: PartitionOutcome): void => {
        if (outcomes.push(outcome) < parts.size) return;
        resolve(outcomes.some(({ error }) => error) ? tryPromise(() => this.#unlessCutOff(queue, outcomes)) : outcomes);
      };
      if (parts.size === 0) resolve(outcomes);
      for (const [index, part] of parts) {
        const { positions } = part;
        const onFailure = (error: unknown): void => {
          if (!(error instanceof QueueError) || error.reason === 'queue_not_found') return void reject(error);
          // The send cannot start again with a fresh entry, because other partitions may have stored their parts.
          if (error.reason === 'wrong_store') this.#catalog.forget(queue.name);
          add({ index, positions, error });
        };
        send(index, part).then((stored) => add({ index, positions, stored }), onFailure);
      }
    });
  }

  #unlessCutOff(queue: QueueEntry, outcomes: PartitionOutcome[]): PartitionOutcome[] {
    const may_be_stored = outcomes.some(({ error }) => error?.outcome_unknown !== false);
    this.#connection.checkReachable(queue, may_be_stored);
    return outcomes;
  }

  /** Returns a promise only if the partition's store must be asked whether it has a feature that a message needs. */
  #checkLevel(
    queue: QueueEntry,
    index: number,
    messages: readonly OutgoingMessage[],
    options?: CallOptions,
  ): Promise<void> | undefined {
    const feature = newestFeatureOf(messages);
    if (feature === undefined) return undefined;
    const [{ levels }, stores] = [this.#connection, queue.partitions.slice(index, index + 1)];
    return levels.knows(feature, stores) ? undefined : levels.check(feature, options, stores);
  }

  async #sendPart(queue: QueueEntry, index: number, part: PartitionBatch, options: SendOptions): Promise<SendResponse> {
    const { messages, positions } = part;
    const { producer } = options;
    const checking = this.#checkLevel(queue, index, messages, options);
    if (checking !== undefined) await checking;
    const producer_id = producer?.id ?? this.#producer_id;
    const call = (numbering: Numbering, call_options: CallOptions): Promise<SendResponse> =>
      this.#connection.callPartition('Send', { queue, index }, { messages, producer_id, ...numbering }, call_options);
    if (producer !== undefined) return call(numberingOf(producer, positions), options);
    const key = `${queue.queue_uid}:${index}`;
    const window = this.#windows.get(key) ?? new SendWindow(this.#connection.environment, this.#unused_sequence);
    this.#windows.set(key, window);
    this.#unused_sequence += messages.length;
    try {
      return await window.run(messages.length, options, call);
    } finally {
      if (window.is_idle && this.#windows.get(key) === window) this.#windows.delete(key);
    }
  }
}

/** Groups the messages by the index of their partition. The messages are numbered from `first_number` on. */
export function splitByPartition<Message extends OutgoingMessage>(
  queue: QueueEntry,
  messages: readonly Message[],
  producer_id: bigint,
  first_number: number,
): Map<number, PartitionBatch<Message>> {
  const parts = new Map<number, PartitionBatch<Message>>();
  messages.forEach((message, position) => {
    const index = partitionOf(queue, message, producer_id, first_number + position);
    const part = parts.get(index);
    if (part === undefined) parts.set(index, { positions: [position], messages: [message] });
    else {
      part.positions.push(position);
      part.messages.push(message);
    }
  });
  return parts;
}

/** The numbers of the messages at some positions of a send, and the age that a repetition states. */
function numberingOf(
  { first_sequence, settled_below, repeated }: ProducerSequence,
  positions: readonly number[],
): { sequences: number[]; settled_below: number; age_ms: number | undefined } {
  const sequences = positions.map((position) => first_sequence + position);
  return { sequences, settled_below, age_ms: repeated ? ASSUMED_AGE_MS : undefined };
}

function checkProducer({ id, first_sequence, settled_below }: ProducerSequence): void {
  checkArgument(id > 0n && id === BigInt.asUintN(64, id), 'the producer id must be from 1 to 2^64 - 1');
  checkInteger('first_sequence', first_sequence, 1, 2 ** 52);
  checkInteger('settled_below', settled_below, 0, first_sequence);
}

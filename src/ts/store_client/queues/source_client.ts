import { createHash } from 'node:crypto';
import type { QueueEntry } from '../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../protocol/queues/errors.js';
import { checkKey } from '../../protocol/queues/limits.js';
import { newestFeatureOf } from '../../protocol/queues/message.js';
import type { CatalogClient } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { changeEachPartition, eachPartition } from './each_partition.js';
import { type OutgoingMessage, type PartitionOutcome, type SendResult, splitByPartition, toResults } from './sender.js';

/** Numbers the messages of a send, so that the partitions recognize them for as long as the source exists. */
export interface SourceSequence {
  readonly id: string;
  /** The number of the first message, from 1. The others follow. */
  readonly first_sequence: number;
  /**
   * The last number of the send before this one. If it is set, every partition takes part in the send, and refuses it
   * unless it has reached this number.
   */
  readonly previous_sequence?: number | undefined;
}

/** A source, and its highest number in each partition. That is 0 where the source is unknown. */
export interface SourceState {
  readonly id: string;
  readonly partitions: number[];
}

/** The sources of a queue, and the queue and cluster to which they belong. */
export interface SourceSurvey {
  readonly queue: QueueEntry;
  /** See `CatalogClient.identifyQueue`. */
  readonly incarnation: string;
  readonly sources: SourceState[];
  /** Whether the queue's stores give verdicts, and take the aborts and signals of an outbox. */
  readonly has_controls: boolean;
}

/** Sends the messages of durable sources, and shows and deletes such sources. */
export class SourceClient {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;

  constructor(connection: QueueConnection, catalog: CatalogClient) {
    this.#connection = connection;
    this.#catalog = catalog;
  }

  /**
   * Sends messages that have passed `checkMessage` and `checkBatch`. Call it inside `withQueue`. It rejects if a failure
   * belongs to no message, although other partitions may have stored theirs.
   */
  async sendChecked(
    queue: QueueEntry,
    messages: readonly OutgoingMessage[],
    { id, first_sequence, previous_sequence }: SourceSequence,
    options?: CallOptions,
  ): Promise<SendResult[]> {
    await this.#check(queue, id, options);
    checkInteger('source.first_sequence', first_sequence, 1, 2 ** 52);
    checkInteger('source.previous_sequence', previous_sequence ?? 0, 0, first_sequence - 1);
    if (messages.length === 0) return [];
    const feature = newestFeatureOf(messages);
    if (feature !== undefined) await this.#connection.levels.check(feature, options, queue.partitions);
    // Every gateway must choose the same partition for a message without a key, so this hash never changes.
    const seed = createHash('sha256').update(id).digest().readBigUInt64BE();
    const parts = splitByPartition(queue, messages, seed, first_sequence);
    const outcomes: PartitionOutcome[] = [];
    const failures = await eachPartition(queue, async (index) => {
      const { positions = [], messages: own = [] } = parts.get(index) ?? {};
      const sequences = positions.map((position) => first_sequence + position);
      const last_sequence = previous_sequence === undefined ? sequences.at(-1) : first_sequence + messages.length - 1;
      if (last_sequence === undefined) return undefined;
      const request = { messages: own, sequences, durable_source: { id, previous_sequence, last_sequence } };
      try {
        const stored = await this.#connection.callPartition('Send', { queue, index }, request, options);
        outcomes.push({ index, positions, stored });
        return undefined;
      } catch (error) {
        if (!(error instanceof QueueError)) throw error;
        outcomes.push({ index, positions, error });
        const is_general = hasReason(error, 'source_behind', 'queue_not_found', 'wrong_store', 'upgrade_required');
        return is_general || positions.length === 0 ? error : undefined;
      }
    });
    const results = toResults(queue, outcomes);
    const failure = failures.find((each) => each !== undefined);
    const may_be_stored = results.some(({ error }) => error?.outcome_unknown !== false);
    if (results.some(({ error }) => error !== undefined)) this.#connection.checkReachable(queue, may_be_stored);
    if (failure === undefined) return results;
    throw new QueueError(failure.reason, failure.message, may_be_stored || failure.outcome_unknown);
  }

  /** Reads the sources of a queue, sorted by id. With an `id`, the result has only that source, if it exists. */
  list(name: string, id?: string, options?: CallOptions): Promise<SourceState[]> {
    return this.#catalog.withQueue(name, options, (queue) => this.#read(queue, id, options));
  }

  /** Reads all sources of a queue, and what tells their senders whether the queue was deleted or restored. */
  async survey(name: string, options?: CallOptions): Promise<SourceSurvey> {
    const { queue, incarnation } = await this.#catalog.identifyQueue(name, options);
    const sources = await this.#read(queue, undefined, options);
    const has_controls = await this.#connection.levels.has('source_controls', options, queue.partitions);
    return { queue, incarnation, sources, has_controls };
  }

  /** Makes all partitions forget a source. */
  delete(name: string, id: string, options?: CallOptions): Promise<void> {
    return this.#catalog.withQueue(name, options, async (queue) => {
      await this.#check(queue, id, options);
      await changeEachPartition(queue, (index) =>
        this.#connection.callPartition('DeleteSource', { queue, index }, { id }, options),
      );
    });
  }

  async #read(queue: QueueEntry, id: string | undefined, options?: CallOptions): Promise<SourceState[]> {
    await this.#check(queue, id, options);
    const states = new Map<string, SourceState>();
    await eachPartition(queue, async (index) => {
      const { sources } = await this.#connection.callPartition('ListSources', { queue, index }, { id }, options);
      for (const source of sources) {
        const state = states.get(source.id) ?? { id: source.id, partitions: queue.partitions.map(() => 0) };
        state.partitions[index] = source.last_sequence;
        states.set(source.id, state);
      }
    });
    return [...states.values()].sort((one, other) => (one.id < other.id ? -1 : 1));
  }

  async #check({ name, pub_id, partitions }: QueueEntry, id: string | undefined, options?: CallOptions): Promise<void> {
    if (pub_id !== 0) throw new QueueError('defined_in_files', `"${name}" is a pub, which has no sources`);
    checkArgument(id !== '', 'source.id must not be empty', 'source.id');
    checkKey('source.id', id ?? '');
    await this.#connection.levels.check('sources', options, partitions);
  }
}

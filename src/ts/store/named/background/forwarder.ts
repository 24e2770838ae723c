import { decode, type Init, type QueueEntry, type QueueMessage } from '../../../protocol/messages.js';
import { hasReason, QueueError } from '../../../protocol/queues/errors.js';
import { formatMessageId } from '../../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX, BODY_BYTES_MAX } from '../../../protocol/queues/limits.js';
import type { QueueConnection } from '../../../store_client/queues/connection.js';
import { partitionOfKey } from '../../../store_client/queues/partitioning.js';
import { type CommandTarget, type QueueContext, targetOf } from '../context.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import type { Partition } from '../leases/partition.js';
import { describe, type Found } from '../methods/browse.js';
import type { RecordReader } from '../record_reader.js';
import { BackgroundTasks } from './background.js';

/** Keeps a failed call short, because the work starts again anyway, possibly on another master. */
const CALL_OPTIONS = { timeout_ms: 3_000 };

/**
 * Moves dead letters to their queue's `dead_letter_queue`. It appends them there first, and drops them here afterwards.
 * Each one travels with its position as a sequence number, and the target remembers the highest number of each source
 * for good, so a repetition after a failure stores nothing twice.
 */
export class Forwarder {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #reader: RecordReader;
  readonly #tasks: BackgroundTasks;

  constructor(context: QueueContext, connection: QueueConnection, reader: RecordReader) {
    this.#context = context;
    this.#connection = connection;
    this.#reader = reader;
    this.#tasks = new BackgroundTasks(context, 'cannot move dead letters to the dead_letter_queue; will retry');
  }

  /** Starts moving the dead letters of a partition that this replica leads, if it has any to move. */
  check(partition: Partition): void {
    if (partition.settings.dead_letter_queue === '') return;
    for (const [group_id, { dead }] of partition.groups) {
      if (dead.count === 0) continue;
      const target = targetOf(partition, group_id);
      this.#tasks.start(sourceName(partition, group_id), () => this.#forwardAll(target));
    }
  }

  async #forwardAll(target: Required<CommandTarget>): Promise<void> {
    let destination: QueueEntry | undefined;
    // The target stores a batch whole or not at all. Batches start small, so that they fit in whatever space it has.
    let batch_size = 1;
    while (this.#context.leads(this.#context.paxosGroupOf(target))) {
      const partition = this.#context.find(target);
      const group = partition?.groups.get(target.group_id);
      const name = partition?.settings.dead_letter_queue ?? '';
      if (partition === undefined || group === undefined || name === '' || group.dead.count === 0) return;
      if (destination?.name === name) {
        await this.#forward(partition, group, destination, batch_size);
        batch_size = Math.min(2 * batch_size, BATCH_MESSAGES_MAX);
      } else destination = await this.#resolve(name);
    }
  }

  /** Looks up the target. A missing one gives `unavailable`, because `queue_not_found` would not be logged. */
  async #resolve(name: string): Promise<QueueEntry> {
    const { queue } = await this.#connection.callCatalog('GetQueue', { name }, CALL_OPTIONS).catch((error: unknown) => {
      if (hasReason(error, 'queue_not_found')) return { queue: undefined };
      throw error;
    });
    if (queue?.name !== name) throw new QueueError('unavailable', `there is no queue "${name}"`);
    return queue;
  }

  /** Moves up to `count` of the oldest dead letters of a group to `queue`. */
  async #forward(partition: Partition, group: LeaseGroup, queue: QueueEntry, count: number): Promise<void> {
    const { group_id } = group.entry;
    const batch = oldestDeadLetters(group, count);
    const sends = new Map<number, { messages: Init<QueueMessage>[]; sequences: number[] }>();
    for (const [at, stored] of (await describe(this.#reader, partition, batch, batch.length)).entries()) {
      const { id = 0, reason, attempts, message = new Uint8Array(0) } = stored;
      const { body, key, headers, buffer_type, sent_at_ms, priority, tenant } = decode('QueueMessage', message);
      const origin = {
        queue: partition.queue.name,
        group: group.entry.name,
        id: formatMessageId(partition.queue, { index: partition.index, id }),
        reason,
        attempts,
        sent_at_ms,
      };
      // A repetition must reach the same partition, which is the one that can recognize it.
      const index = (tenant || key) === '' ? id % queue.partitions.length : partitionOfKey(queue, tenant || key);
      const send = sends.get(index) ?? { messages: [], sequences: [] };
      sends.set(index, send);
      send.messages.push({ body, key, headers, buffer_type, origin, priority, tenant });
      send.sequences.push(batch[at]?.ref.position ?? 0);
    }
    const source = sourceName(partition, group_id);
    for (const [index, send] of sends) {
      await this.#connection.callPartition('Send', { queue, index }, { source, ...send }, CALL_OPTIONS);
    }
    const before = (batch.at(-1)?.ref.position ?? 0) + 1;
    const target = targetOf(partition, group_id);
    // One command may run out of steps before it has removed them all.
    do await this.#context.apply(target, 'dead_letters', { before });
    while ((this.#context.find(target)?.groups.get(group_id)?.dead.first?.position ?? before) < before);
  }
}

function sourceName({ queue, index }: Partition, group_id: number): string {
  return `${queue.queue_uid}/${index}/${group_id}`;
}

function oldestDeadLetters(group: LeaseGroup, count: number): Found[] {
  const batch: Found[] = [];
  let bytes = 0;
  for (const ref of group.dead.from(0)) {
    bytes += ref.length;
    if (batch.length === count || (batch.length > 0 && bytes > BODY_BYTES_MAX)) break;
    batch.push({ ref, state: 'dead', group });
  }
  return batch;
}

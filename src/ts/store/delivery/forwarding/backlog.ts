import type { QueueEntry } from '../../../protocol/messages.js';
import type { QueueErrorReason } from '../../../protocol/queues/errors.js';
import type { ArgumentsOf } from '../../../protocol/queues/methods.js';
import type { CommandTarget, QueueContext } from '../../host/context.js';
import type { RecordReader } from '../../host/record_reader.js';
import type { Partition } from '../../queue/partition.js';
import type { MessageRef } from '../../queue/tables/message_ref.js';
import type { MessageTable } from '../../queue/tables/message_table.js';

const ABSENCE_MS_MIN = 10_000;

/** What the forwarder moves from one partition in order: dead letters, waiting sends, returned messages or notices. */
export interface Backlog {
  readonly kind: BacklogKind;
  /** Differs from the id of every other backlog of the store. */
  readonly id: string;
  /** The partition that holds the messages. */
  readonly from: CommandTarget;
  /** The queue against whose quota of the forwarder's memory the batches count. */
  readonly queue: string;
  /** The `partitionKey` of the target, if all messages have the same one. */
  readonly target?: string;
  /** The messages that wait now, oldest first. Their positions are their sequence numbers. */
  refsIn(partition: Partition): Pick<MessageTable, 'count' | 'from'> | undefined;
  /** Reads the oldest messages, and addresses them. */
  read(partition: Partition, refs: readonly MessageRef[]): Promise<Batch>;
}

/** What the backlogs of one kind have in common. */
export interface BacklogKind {
  /** The number of messages in the first batch. It doubles with each batch that succeeds. */
  readonly first_batch_size: number;
  readonly batch_size_max: number;
  /** Logged when an attempt fails, unless its reason is one of `routine_reasons`. */
  readonly warning: string;
  readonly routine_reasons: readonly QueueErrorReason[];
}

/** The oldest messages of a backlog, ready to be sent. */
export interface Batch {
  /** One request for each target partition. */
  readonly sends: Iterable<{
    /** @default 'Send' */
    readonly method?: 'ReportChildren';
    readonly queue: QueueEntry;
    readonly index: number;
    readonly request: ArgumentsOf<'Send'> | ArgumentsOf<'ReportChildren'>;
  }>;
  /** Removes the messages up to a position from the backlog, once their targets have stored them. */
  removeThrough(position: number): Promise<unknown>;
}

/** What the forwarder lends to its backlogs. */
export interface BacklogTools {
  readonly context: QueueContext;
  readonly reader: RecordReader;
  /** Asks the catalog for the queue that has this name now. */
  findQueue(name: string): Promise<QueueEntry | undefined>;
  /**
   * Like `findQueue`, for a caller that gives up data if the queue is gone. It rejects instead while a restored catalog
   * may still lack the queue. If `queue_uid` is given, another queue of that name does not count.
   */
  findUnlessDeleted(name: string, queue_uid?: number): Promise<QueueEntry | undefined>;
  /** Resolves to the queue with this name and id, usually from a cache. Rejects if the queue has been deleted. */
  knownQueue(name: string, queue_uid: number): Promise<QueueEntry>;
}

/** Tells a deleted queue from one that a restored catalog has listed again just after a lookup. */
export class Absence {
  #since_ms = Number.POSITIVE_INFINITY;

  /** Notes an answer of the catalog. Returns false if it lacks the queue, but has not done so for long enough. */
  isCertain(queue: QueueEntry | undefined, now_ms: number): boolean {
    this.#since_ms = queue ? Number.POSITIVE_INFINITY : Math.min(this.#since_ms, now_ms);
    return queue !== undefined || now_ms >= this.#since_ms + ABSENCE_MS_MIN;
  }
}

/** Identifies a target partition. */
export function partitionKey(queue_uid: number, index: number): string {
  return `to ${queue_uid}/${index}`;
}

/** The first messages of a list, as many as fit within both limits, but at least one. */
export function firstRefs(list: Iterable<MessageRef>, count_max: number, bytes_max: number): MessageRef[] {
  const refs: MessageRef[] = [];
  let bytes = 0;
  for (const ref of list) {
    bytes += ref.length;
    if (refs.length === count_max || (refs.length > 0 && bytes > bytes_max)) break;
    refs.push(ref);
  }
  return refs;
}

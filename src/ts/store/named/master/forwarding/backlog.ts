import type { QueueEntry } from '../../../../protocol/messages.js';
import type { ArgumentsOf } from '../../../../protocol/queues/methods.js';
import type { MessageRef } from '../../replicated/leases/message_ref.js';
import type { MessageTable } from '../../replicated/leases/message_table.js';

/** Messages of a partition that the forwarder moves in order to one queue. It is valid until the next `await`. */
export interface Backlog {
  /** The name of the target queue. */
  readonly queue: string;
  /** The messages, oldest first. */
  readonly refs: MessageTable;
  /** Reads some of the messages, and resolves to the Send request for each partition of the target, by its index. */
  read(refs: readonly MessageRef[], target: QueueEntry): Promise<Iterable<readonly [number, ArgumentsOf<'Send'>]>>;
  /** Removes the messages up to a position, once the target has stored them. */
  removeThrough(position: number): Promise<unknown>;
}

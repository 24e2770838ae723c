/** Prepares the waiting sends of a partition for one of their targets. */
import { decode, type ForwardingTarget } from '../../../../protocol/messages.js';
import { type QueueContext, targetOf } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import type { Partition } from '../../replicated/leases/partition.js';
import type { Backlog } from './backlog.js';

/** The sends that wait for a target partition, if there are any. */
export function waitingSendBacklog(
  context: QueueContext,
  reader: RecordReader,
  partition: Partition,
  target: ForwardingTarget,
): Backlog | undefined {
  const refs = partition.waiting_sends.to(target)?.refs;
  if (refs === undefined) return undefined;
  // No lease group has the id 0, so this differs from the name under which a group forwards its dead letters.
  const waiting_source = `${partition.queue.queue_uid}/${partition.index}/0`;
  return {
    queue: target.queue,
    refs,
    async read(batch) {
      const messages = (await reader.read(partition.queue_id, batch)).map((record) => decode('QueueMessage', record));
      return [[target.partition, { waiting_source, messages, sequences: batch.map(({ position }) => position) }]];
    },
    removeThrough: (through) => context.apply(targetOf(partition), 'forwarded', { target, through }),
  };
}

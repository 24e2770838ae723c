/** Prepares the dead letters of a lease group for their queue's `dead_letter_queue`. */
import { decode, type Init, type QueueMessage } from '../../../../protocol/messages.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import { partitionOfKey } from '../../../../store_client/queues/partitioning.js';
import { type QueueContext, targetOf } from '../../context.js';
import type { RecordReader } from '../../record_reader.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { readLastErrors } from '../results/dead_letter_search.js';
import { reasonOf } from '../results/settlement.js';
import type { Backlog } from './backlog.js';

/** The name under which a `dead_letter_queue` remembers how far a group has forwarded. */
export function deadLetterSource({ queue, index }: Partition, group_id: number): string {
  return `${queue.queue_uid}/${index}/${group_id}`;
}

/** The dead letters that a group has to forward, if it has any. Their positions are their sequence numbers. */
export function deadLetterBacklog(
  context: QueueContext,
  reader: RecordReader,
  partition: Partition,
  group_id: number,
): Backlog | undefined {
  const group = partition.groups.get(group_id);
  const queue = partition.settings.dead_letter_queue;
  if (group === undefined || queue === '' || group.dead.count === 0) return undefined;
  const source = deadLetterSource(partition, group_id);
  return {
    queue,
    refs: group.dead,
    async read(refs, target) {
      const [records, errors] = await Promise.all([
        reader.read(partition.queue_id, refs),
        readLastErrors(reader, partition, group, refs),
      ]);
      const sends = new Map<number, { source: string; messages: Init<QueueMessage>[]; sequences: number[] }>();
      for (const [at, { id, attempts }] of refs.entries()) {
        const [message = new Uint8Array(0), reason] = [records[at], reasonOf(errors[at] ?? '')];
        const { body, key, headers, dedup_id, buffer_type, sent_at_ms, priority, tenant } = decode(
          'QueueMessage',
          message,
        );
        const origin = {
          queue: partition.queue.name,
          group: group.entry.name,
          id: formatMessageId(partition.queue, { index: partition.index, id }),
          reason,
          attempts,
          sent_at_ms,
          dedup_id: partition.shared === null ? '' : dedup_id,
        };
        // A repetition must reach the same partition, which is the one that can recognize it.
        const index = (tenant || key) === '' ? id % target.partitions.length : partitionOfKey(target, tenant || key);
        const send = sends.get(index) ?? { source, messages: [], sequences: [] };
        sends.set(index, send);
        send.messages.push({ body, key, headers, buffer_type, origin, priority, tenant });
        send.sequences.push(refs[at]?.position ?? 0);
      }
      return sends;
    },
    async removeThrough(position) {
      const [target, before] = [targetOf(partition, group_id), position + 1];
      // One command may run out of steps before it has removed them all.
      do await context.apply(target, 'dead_letters', { before });
      while ((context.find(target)?.groups.get(group_id)?.dead.first?.position ?? before) < before);
    },
  };
}

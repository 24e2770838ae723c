/** Prepares the messages that a redrive has taken from a dead-letter queue for the groups in which they failed. */

import type { QueueEntry, QueueMessage } from '../../../../protocol/messages.js';
import { parseMessageId } from '../../../../protocol/queues/ids.js';
import { decodeRecords } from '../../../../protocol/queues/many_headers.js';
import {
  type Backlog,
  type BacklogKind,
  type BacklogTools,
  partitionKey,
} from '../../../delivery/forwarding/backlog.js';
import { targetOf } from '../../../host/context.js';
import type { Partition } from '../../../queue/partition.js';
import { returningOf } from '../state/returning.js';

const RETURNS: Pick<BacklogKind, 'warning' | 'routine_reasons'> = {
  warning: 'cannot return messages from a dead_letter_queue; will retry',
  routine_reasons: ['queue_not_found', 'group_not_found'],
};

interface ReturnSend {
  readonly queue: QueueEntry;
  readonly index: number;
  readonly request: {
    source: string;
    is_return: true;
    messages: QueueMessage[];
    sequences: number[];
    from_step_hashes?: number[];
    renewals?: number[];
  };
}

/** The messages of a partition that are being returned. One whose queue or group no longer exists stays here. */
export function returnBacklog({ context, reader, findQueue }: BacklogTools, source_partition: Partition): Backlog {
  const from = targetOf(source_partition);
  const source = `return/${source_partition.queue.queue_uid}/${source_partition.index}`;
  const batch_size_max = context.limits.returned_messages_max;
  return {
    kind: { first_batch_size: batch_size_max, batch_size_max, ...RETURNS },
    id: source,
    from,
    // The targets are known only once a batch has been read.
    queue: source_partition.queue.name,
    refsIn: (partition) => returningOf(partition).refs,
    async read(partition, refs) {
      const { queue_id } = partition;
      const queues = new Map<string, QueueEntry | undefined>();
      const sends = new Map<string, ReturnSend>();
      const refused: number[] = [];
      for (const [at, message] of (await reader.read(queue_id, refs).then(decodeRecords)).entries()) {
        const { queue: name = '', group, id = '' } = message.origin ?? {};
        if (!queues.has(name)) queues.set(name, await findQueue(name));
        const queue = queues.get(name);
        const position = refs[at]?.position ?? 0;
        const index = queue && parseMessageId(queue, id)?.index;
        if (index === undefined || !queue?.groups.some((each) => each.name === group && !each.uses_cursors)) {
          refused.push(position);
          continue;
        }
        const key = partitionKey(queue.queue_uid, index);
        const send: ReturnSend = sends.get(key) ?? {
          queue,
          index,
          request: { source, is_return: true, messages: [], sequences: [] },
        };
        sends.set(key, send);
        send.request.messages.push(message);
        send.request.sequences.push(position);
      }
      for (const { request } of sends.values()) {
        const hashes = request.sequences.map((position) => returningOf(partition).steps.get(position)?.name_hash ?? 0);
        if (hashes.some(Boolean)) request.from_step_hashes = hashes;
        const renewals = request.sequences.map((position) => returningOf(partition).steps.get(position)?.renewal ?? 0);
        if (renewals.some(Boolean)) request.renewals = renewals;
      }
      return {
        sends: sends.values(),
        removeThrough: (position) => context.apply(from, 'returns', { sent_before: position + 1, refused }),
      };
    },
  };
}

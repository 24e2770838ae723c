/** Refuses a send that may repeat one whose sequence numbers were evicted, instead of storing it twice. */
import type { SendCommand } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { GroupSequences } from '../../../shared/producer_sequences.js';
import type { Partition } from '../leases/partition.js';

/** Throws QueueError `sequence_settled`, with an unknown outcome, unless it is certain which messages are new. */
export function checkRemembered(
  sequences: GroupSequences,
  { queue, queue_id }: Pick<Partition, 'queue' | 'queue_id'>,
  producer: string,
  { attempt, messages }: SendCommand,
  wall_ms: number,
): void {
  if (attempt === undefined) return;
  const runs = messages.map(({ sequence }) => ({ first: sequence, items: 1 }));
  const began_ms = attempt.age_ms > 0 ? wall_ms - attempt.age_ms : undefined;
  if (!sequences.isForgotten(queue_id, { producer, runs }, queue.queue_uid, began_ms)) return;
  const problem = `queue "${queue.name}" has had too many senders to know whether an earlier attempt was stored`;
  throw new QueueError(
    'sequence_settled',
    `${problem}: send again only with the same dedup_id, or if a duplicate does no harm`,
    true,
  );
}

/** Refuses a send that may repeat one whose sequence numbers were evicted, instead of storing it twice. */
import type { SendCommand } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { Partition } from '../../queue/partition.js';
import type { GroupSequences } from '../../shared/producer_sequences.js';

/** Throws QueueError `sequence_settled`, with an unknown outcome, unless it is certain which messages are new. */
export function checkRemembered(
  sequences: GroupSequences,
  { queue, queue_id }: Pick<Partition, 'queue' | 'queue_id'>,
  producer: string,
  { attempt, messages }: SendCommand,
  wall_ms: number,
): void {
  if (attempt === undefined) return;
  const runs: { first: number; items: number }[] = [];
  for (const { sequence } of messages) {
    const run = runs.at(-1);
    // The number 0 means none, so no run continues from it.
    if (run !== undefined && run.first > 0 && sequence === run.first + run.items) run.items += 1;
    else runs.push({ first: sequence, items: 1 });
  }
  const began_ms = attempt.age_ms > 0 ? wall_ms - attempt.age_ms : undefined;
  if (!sequences.isForgotten(queue_id, { producer, runs }, queue.queue_uid, began_ms)) return;
  const problem = `queue "${queue.name}" has had too many senders to know whether an earlier attempt was stored`;
  throw new QueueError(
    'sequence_settled',
    `${problem}: send again only with the same dedup_id, or if a duplicate does no harm`,
    true,
  );
}

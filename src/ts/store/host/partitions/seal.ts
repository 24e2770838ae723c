/**
 * A *sealed* partition takes no new work, so one that is empty stays empty. The catalog seals the partitions of a queue while
 * a deletion counts their work (cluster/catalog/master/deletions.ts).
 */
import type { PartitionCommand } from '../../../protocol/messages.js';
import { SuspendedError } from '../../cluster/moves/state/placements.js';
import type { Partition } from '../../queue/partition.js';

/** Throws for a command that could give an empty partition work. Its caller tries again. */
export function refuseNewWork({ queue }: Partition, { send, replay, schedule }: PartitionCommand): void {
  if ((send ?? replay ?? schedule?.run ?? schedule?.definition) === undefined) return;
  throw new SuspendedError(`queue "${queue.name}" or one of its groups is being deleted`);
}

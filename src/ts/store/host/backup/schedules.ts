import type { PartitionCommand } from '../../../protocol/messages.js';
import { changeSchedule } from '../../features/schedules/state/apply.js';
import { schedulesOf } from '../../features/schedules/state/state.js';
import type { CommandContext } from '../../queue/command.js';
import type { FeatureStates } from '../state/features.js';

/**
 * Applies the part of a command that concerns a schedule, in a restore that leaves other commands out. A restored
 * schedule thus does not send again the runs whose messages the restore keeps.
 */
export function repeatScheduleCommand(
  { partitions, changes }: FeatureStates,
  { queue_uid, queue_id, schedule, send }: PartitionCommand,
  now: CommandContext,
): void {
  const command = schedule ?? send?.schedule;
  const partition = partitions.find(queue_uid, queue_id);
  if (command === undefined || partition === undefined) return;
  const due_ms = command.run?.due_ms ?? 0;
  if (due_ms !== 0 && due_ms < (schedulesOf(partition)?.get(command.name)?.next_ms ?? 0)) return;
  const apply = (): number => partitions.change(partition, () => changeSchedule(partition, command, now));
  if (command.change === undefined) apply();
  else changes.applyOnce(command.change, apply);
}

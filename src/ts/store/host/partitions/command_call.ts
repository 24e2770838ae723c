/** How a feature declares its commands. commands.ts joins the tables of all features. */

import type { ChangeRecord, PartitionCommand } from '../../../protocol/messages.js';
import type { CommandContext } from '../../queue/command.js';
import type { StateLimits } from '../../queue/limits.js';
import type { Partition } from '../../queue/partition.js';
import type { GroupSequences } from '../../shared/producer_sequences.js';
import type { ChangeRecords, StepCounts } from '../changes/records.js';

/** A command that is being applied to a partition. */
export interface CommandCall {
  readonly partition: Partition;
  /** The group that the command names, or 0. */
  readonly group_id: number;
  readonly now: CommandContext;
  /** The rest of the Paxos group's state. */
  readonly partitions: SendState & { hasSpaceAt(level: number): boolean };
  readonly changes: ChangeRecords;
}

/** The part of a Paxos group's state that a send needs besides its partition. */
export interface SendState {
  /** The sequence numbers of the producers. */
  readonly sequences: GroupSequences;
  readonly state_bytes: number;
  limitsAt(level: number): StateLimits;
}

/** Handlers by the field of `PartitionCommand` that has their arguments. Each returns its result, or throws QueueError. */
export type CommandTable = {
  readonly [Field in keyof PartitionCommand]?: (
    args: NonNullable<PartitionCommand[Field]>,
    call: CommandCall,
  ) => unknown;
};

/** Makes the handler of an operator's change, which has no second effect if its record shows that it has been applied. */
export function recorded<Args extends { readonly change: ChangeRecord | undefined }>(
  apply: (args: Args, call: CommandCall) => number | StepCounts,
): (args: Args, call: CommandCall) => number {
  return (args, call) => {
    if (args.change !== undefined) return call.changes.applyOnce(args.change, () => apply(args, call));
    const result = apply(args, call);
    return typeof result === 'number' ? result : result.count;
  };
}

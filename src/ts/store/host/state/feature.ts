/**
 * The interface between the state machine and its features, such as dead letters and delayed items. A new feature
 * implements it and is listed in features.ts. It sees only the states that it names, so its type shows what it depends
 * on.
 */
import type { QueueState } from '../../numbered/queue/queue_state.js';
import type { AuditResults } from '../../numbered/reconciliation/audits.js';
import type { SectionContent, Sections } from '../../shared/sections.js';
import type { Timeline } from '../../shared/timeline.js';
import type { PartitionListener } from '../partitions/listener.js';
import type { CommandFormat } from './command_format.js';

/** What a feature sees of a `GroupState`. `States` has the states of some features, under their keys in `FEATURES`. */
export interface GroupWith<States> {
  readonly id: number;
  readonly features: States;
  readonly queues: readonly QueueState[];
  readonly last_cursor: number;
  readonly log_position: number;
  readonly timeline: Timeline;
  sortedQueues(): QueueState[];
}

/** What a command sees of the `StoreStateMachine`. */
export interface Machine {
  readonly partition_listener: PartitionListener | null;
  readonly audit_results: AuditResults;
  onAppended(queue_id: number): void;
  onDelayed(group: number): void;
  queue(queue_id: number): QueueState | undefined;
  queueIn(group: { readonly id: number }, queue_id: number): QueueState;
}

/** A command format together with the command's effect on the replicated state. */
export interface CommandHandler<Command, States> extends CommandFormat<Command> {
  /**
   * Must be deterministic. The proposer's `propose` call resolves to the return value. `offset` is that of the command
   * in the value of the instance.
   */
  apply(command: Command, group: GroupWith<States>, machine: Machine, instance: number, offset: number): unknown;
}

/**
 * A part of the replicated state of each Paxos group, with the commands that change it and its snapshot sections. `Own`
 * has one field, which is the feature's state. `Used` has the states of the other features that its commands use.
 */
export interface Feature<Own, Command = never, Used = unknown> {
  /**
   * The feature level (a version number of the replicated commands) that introduced the feature. Pass it to
   * `ReplicatedLog.propose`, which rejects the command until the Paxos group has reached that level.
   */
  readonly level: number;
  readonly commands: readonly (Command extends unknown ? CommandHandler<Command, Own & Used> : never)[];
  /**
   * The encoder of each snapshot section, by section name. An empty section is not written. A section must stay empty
   * until the feature has been used, because older releases refuse sections that they do not know.
   */
  readonly sections: Readonly<Record<string, (group: GroupWith<Own>) => SectionContent>>;
  /** Builds the state from a snapshot. Returns the initial state if its sections are absent. Throws LOG_CORRUPT. */
  decode(sections: Sections): Own[keyof Own];
  /** Called after a restored checkpoint has replaced the state of a Paxos group. */
  restored?(group: GroupWith<Own>, machine: Machine): void;
}

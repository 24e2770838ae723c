/**
 * The interface between the state machine and its features, such as dead letters and delayed items. A new feature
 * implements it and is listed in features.ts.
 */
import type { SectionContent, Sections } from '../../shared/sections.js';
import type { GroupState } from './group_state.js';
import type { StoreStateMachine } from './state_machine.js';

/** How to read one kind of replicated command. Every command starts with `kind u8 | version u8`. */
export interface CommandFormat<Command> {
  /** The first byte. A number is never reused for another command. */
  readonly kind: number;
  /** The values of the second byte that this release can read. */
  readonly versions: readonly number[];
  /** Returns the reason why a command of a supported version is malformed, or null if it is valid. */
  validate(bytes: Buffer): string | null;
  /** Decodes a valid command. The result may contain views of `bytes`. */
  decode(bytes: Buffer): Command;
}

/** A command format together with the command's effect on the replicated state. */
export interface CommandHandler<Command> extends CommandFormat<Command> {
  /**
   * Must be deterministic. The proposer's `propose` call resolves to the return value. `offset` is that of the command
   * in the value of the instance.
   */
  apply(command: Command, group: GroupState, machine: StoreStateMachine, instance: number, offset: number): unknown;
}

/** A part of the replicated state of each Paxos group, with the commands that change it and its snapshot sections. */
export interface Feature<State, Command = never> {
  /**
   * The feature level (a version number of the replicated commands) that introduced the feature. Pass it to
   * `ReplicatedLog.propose`, which rejects the command until the Paxos group has reached that level.
   */
  readonly level: number;
  readonly commands: readonly (Command extends unknown ? CommandHandler<Command> : never)[];
  /**
   * The encoder of each snapshot section, by section name. An empty section is not written. A section must stay empty
   * until the feature has been used, because older releases refuse sections that they do not know.
   */
  readonly sections: Readonly<Record<string, (group: GroupState) => SectionContent>>;
  /** Builds the state from a snapshot. Returns the initial state if its sections are absent. Throws LOG_CORRUPT. */
  decode(sections: Sections): State;
  /** Called after a restored checkpoint has replaced the state of a Paxos group. */
  restored?(group: GroupState, machine: StoreStateMachine): void;
}

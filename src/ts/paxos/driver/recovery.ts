import { crc32 } from '../../common/addon/checksum.js';
import { assert } from '../../errors.js';
import type { LogEngine } from '../../wal/engine.js';
import type { LogRepair } from '../../wal/repair/log_repair.js';
import { Checkpointer, type CheckpointOptions } from '../checkpoint/checkpointer.js';
import { CheckpointStore } from '../checkpoint/store.js';
import { NO_BALLOT } from '../core/ballot.js';
import { Group } from '../core/group.js';
import { NO_ID } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { Restored } from '../core/state.js';
import type { CoreOptions } from '../core/types.js';
import { commandsOf } from '../core/value.js';
import { DamagedEntries } from '../repair/entry_repair.js';
import type { Command, StateMachine } from '../replicated_log.js';
import type { Runtime } from '../runtime.js';
import {
  type CheckpointReplay,
  type Gap,
  type RestoredGroup,
  restoreBelowGap,
  restoreCheckpoint,
  restoreGroup,
} from '../storage/records.js';

/** Options of `LocalGroups.read`. */
export interface LocalGroupsOptions {
  readonly log: LogEngine;
  readonly groups: number;
  /** The configuration of a group that has no checkpoint: the cluster's initial members. */
  readonly initial_members: Configuration;
  readonly stateMachine: StateMachine;
  readonly core: CoreOptions;
  readonly checkpoints: CheckpointOptions;
  readonly runtime: Runtime;
  /** Corrects damaged entries that no peer can replace. */
  readonly repair?: LogRepair | undefined;
}

/** The state of a group with no log records. */
const EMPTY_GROUP = {
  promised: NO_BALLOT,
  longest_grant_ms: 0,
  chosen_through: 0,
  retained_from: 1,
  // The running checksum of the applied values.
  chain: 0,
  entries: [],
} as const;

/**
 * The protocol cores (`Group` objects) and checkpoints of all Paxos groups on this replica. This class rebuilds them
 * and the service's state machine from the log, at startup and again after a state transfer or a repair.
 */
export class LocalGroups {
  readonly groups: Group[] = [];
  readonly checkpoints: CheckpointStore;
  readonly checkpointer: Checkpointer;
  /**
   * Groups that are excluded from the protocol until their state is restored, each with the entries that it lacks, if
   * known. At startup these are the groups with damaged entries, or with a peer's checkpoint whose entries are missing.
   */
  readonly suspended = new Map<number, Gap | null>();
  readonly #options: LocalGroupsOptions;
  #initial_members: Configuration;
  readonly #damaged: DamagedEntries;

  private constructor(options: LocalGroupsOptions) {
    const { log, stateMachine } = options;
    this.#options = options;
    this.#initial_members = options.initial_members;
    this.checkpoints = new CheckpointStore(log);
    this.#damaged = new DamagedEntries(log, this.checkpoints, options.initial_members.members.length, options.repair);
    this.checkpointer = new Checkpointer({
      log,
      store: this.checkpoints,
      stateMachine,
      groups: options.groups,
      options: options.checkpoints,
      group: (group) => this.at(group),
      isSuspended: (group) => this.suspended.has(group),
    });
  }

  /** Replays each group's log into the state machine. Rejects with LOG_CORRUPT or an error of the log. */
  static async read(options: LocalGroupsOptions): Promise<LocalGroups> {
    const restored = new LocalGroups(options);
    for (let group = 0; group < options.groups; group += 1) {
      const { core, gap } = await restored.restore(group);
      restored.createCore(group, core);
      if (gap !== null) restored.suspended.set(group, gap);
    }
    return restored;
  }

  /** The commit index of each group. */
  get chosen_through(): number[] {
    return this.groups.map(({ chosen_through }) => chosen_through);
  }

  /** Ids of the members that may hold entries that this replica lacks, according to the local log. */
  membersToAsk(group: number): readonly number[] {
    const members = this.at(group).configurations.at(-1)?.members ?? [];
    return [...new Set([...members.map(({ id }) => id), ...this.#damaged.members(group)])];
  }

  /** The last instance that a suspended group can serve to a peer that fetches from instance `from`. */
  async servableThrough(group: number, from: number): Promise<number> {
    const intact_through = await this.#damaged.servableThrough(group, from);
    return intact_through === 0 ? this.at(group).applied_through : intact_through;
  }

  /** Corrects damaged entries that no peer has supplied. True if the group should be restored again. */
  correct(group: number, gap: Gap): Promise<boolean> {
    return this.#damaged.correct(group, gap);
  }

  at(group: number): Group {
    const core = this.groups[group];
    assert(core !== undefined, 'the group exists');
    return core;
  }

  /** Restores a group from its checkpoint and log, as at startup. Rejects with LOG_CORRUPT or an error of the log. */
  async restore(group: number): Promise<RestoredGroup> {
    const { log } = this.#options;
    const initial_members = this.#initial_members;
    const gap = await this.#damaged.gap(group);
    if (gap !== null) return restoreBelowGap(log, this.checkpoints, group, initial_members, gap);
    return restoreGroup(
      log,
      this.checkpoints,
      group,
      { initial_members, checksum: crc32 },
      {
        apply: (instance, value) => {
          const commands = commandsIn(value);
          this.#options.stateMachine.apply(group, instance, commands);
          this.checkpointer.applied(group, instance, value.length, commands.length);
        },
        ...this.#replay(group),
      },
    );
  }

  /** Restores only the checkpoint, without applying later entries. Rejects as `restore` does. */
  restoreCheckpoint(group: number): Promise<Pick<RestoredGroup, 'checkpoint' | 'gap'>> {
    return restoreCheckpoint(this.#options.log, this.checkpoints, group, this.#replay(group));
  }

  /** Creates a group's core from its restored state. */
  createCore(group: number, restored: Restored): void {
    const { core: options, runtime } = this.#options;
    // Bootstrap supplies the member id and the permission to vote later.
    const config = { group, self: NO_ID, voting: false, options, checksum: crc32, seed: runtime.seed() };
    this.groups[group] = new Group(config, restored, runtime.monotonic_ms());
  }

  /** Recreates the still empty groups when the cluster's initial members differ from the configured replicas. */
  resetInitialMembers(initial_members: Configuration): void {
    this.#initial_members = initial_members;
    for (let group = 0; group < this.#options.groups; group += 1) {
      const { chosen_through, ballot } = this.at(group);
      assert(chosen_through === 0 && ballot === NO_BALLOT, 'groups are empty until the replica has joined its cluster');
      this.createCore(group, { ...EMPTY_GROUP, configurations: [initial_members] });
    }
  }

  get initial_member_count(): number {
    return this.#initial_members.members.length;
  }

  #replay(group: number): CheckpointReplay {
    const { stateMachine } = this.#options;
    return {
      restore: (snapshot, retention) => stateMachine.restore(group, snapshot, retention),
      reindex: (instance, value) => stateMachine.reindex(group, instance, commandsIn(value)),
      restored: () => stateMachine.restored(group),
    };
  }
}

/** Splits a value into its commands, without copying. */
export function commandsIn(value: Uint8Array): Command[] {
  return commandsOf(value).map(({ offset, length }) => ({ bytes: value.subarray(offset, offset + length), offset }));
}

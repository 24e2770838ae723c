/** The groups of a node as its log holds them, with the state machine brought to where they stand. */
import { assert } from '../../errors.js';
import type { LogEngine } from '../../wal/engine.js';
import { crc32 } from '../../wal/format/checksum.js';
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

export interface GroupsOptions {
  readonly log: LogEngine;
  readonly groups: number;
  readonly founders: Configuration;
  readonly stateMachine: StateMachine;
  readonly core: CoreOptions;
  readonly checkpoints: CheckpointOptions;
  readonly runtime: Runtime;
  /** Corrects damaged entries that no peer can replace. */
  readonly repair?: LogRepair | undefined;
}

/** A group of which the log has nothing. */
const NOTHING_RESTORED = {
  promised: NO_BALLOT,
  longest_grant_ms: 0,
  chosen_through: 0,
  retained_from: 1,
  chain: 0,
  entries: [],
} as const;

/** See the head of this file. */
export class LocalGroups {
  readonly groups: Group[] = [];
  readonly checkpoints: CheckpointStore;
  readonly checkpointer: Checkpointer;
  /**
   * Groups whose state is not where their checkpoint is: they take no part until it is. After a start these are the ones whose
   * checkpoint came from a peer and lacks entries, and those with damaged entries.
   */
  readonly suspended = new Map<number, Gap | null>();
  readonly #options: GroupsOptions;
  #founders: Configuration;
  readonly #damaged: DamagedEntries;

  private constructor(options: GroupsOptions) {
    const { log, stateMachine } = options;
    this.#options = options;
    this.#founders = options.founders;
    this.checkpoints = new CheckpointStore(log);
    this.#damaged = new DamagedEntries(log, this.checkpoints, options.founders.members.length, options.repair);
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

  /** Replays the log of each group into the state machine. Rejects with LOG_CORRUPT and what the log fails with. */
  static async read(options: GroupsOptions): Promise<LocalGroups> {
    const restored = new LocalGroups(options);
    for (let group = 0; group < options.groups; group += 1) {
      const { core, gap } = await restored.restore(group);
      restored.begin(group, core);
      if (gap !== null) restored.suspended.set(group, gap);
    }
    return restored;
  }

  /** Of each group. */
  get chosen_through(): number[] {
    return this.groups.map(({ chosen_through }) => chosen_through);
  }

  /** Ids of members that may have what is missing here, as far as the log tells. */
  membersToAsk(group: number): readonly number[] {
    const members = this.at(group).configurations.at(-1)?.members ?? [];
    return [...new Set([...members.map(({ id }) => id), ...this.#damaged.members(group)])];
  }

  /** Up to where a group that stands still can serve those who ask for the instances from `from` on. */
  async servableThrough(group: number, from: number): Promise<number> {
    const sound = await this.#damaged.servableThrough(group, from);
    return sound === 0 ? this.at(group).applied_through : sound;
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

  /** Reads a group as a start does. Rejects with LOG_CORRUPT and what the log fails with. */
  async restore(group: number): Promise<RestoredGroup> {
    const { log } = this.#options;
    const founders = this.#founders;
    const gap = await this.#damaged.gap(group);
    if (gap !== null) return restoreBelowGap(log, this.checkpoints, group, founders, gap);
    return restoreGroup(
      log,
      this.checkpoints,
      group,
      { founders, checksum: crc32 },
      {
        apply: (instance, value) => {
          this.#options.stateMachine.apply(group, instance, commandsIn(value));
          this.checkpointer.applied(group, instance, value.length);
        },
        ...this.#replay(group),
      },
    );
  }

  /** Takes over the checkpoint alone. Rejects as `restore` does. */
  restoreCheckpoint(group: number): Promise<Pick<RestoredGroup, 'checkpoint' | 'gap'>> {
    return restoreCheckpoint(this.#options.log, this.checkpoints, group, this.#replay(group));
  }

  /** A group begins with what was read. */
  begin(group: number, restored: Restored): void {
    const { core: options, runtime } = this.#options;
    // Who it is there and whether it votes comes out later.
    const config = { group, self: NO_ID, voting: false, options, checksum: crc32, seed: runtime.seed() };
    this.groups[group] = new Group(config, restored, runtime.monotonic_ms());
  }

  /**
   * The cluster was founded by others than configured now: the groups, in which nothing has happened here yet, begin with these.
   */
  resetInitialMembers(founders: Configuration): void {
    this.#founders = founders;
    for (let group = 0; group < this.#options.groups; group += 1) {
      const { chosen_through, ballot } = this.at(group);
      assert(chosen_through === 0 && ballot === NO_BALLOT, 'who has not met its cluster knows nothing of its groups');
      this.begin(group, { ...NOTHING_RESTORED, configurations: [founders] });
    }
  }

  /** How many founded the groups. */
  get initial_member_count(): number {
    return this.#founders.members.length;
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

/** The commands of a value, as views. */
export function commandsIn(value: Uint8Array): Command[] {
  return commandsOf(value).map(({ offset, length }) => ({ bytes: value.subarray(offset, offset + length), offset }));
}

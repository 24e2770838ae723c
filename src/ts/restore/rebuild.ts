/** Replays the Paxos groups of an old cluster in memory, and turns their states into checkpoints for a new one. */

import { crc32 } from '../common/addon/checksum.js';
import { FEATURE_LEVEL_MAX } from '../common/queue_api/feature_levels.js';
import { PhxError } from '../errors.js';
import { LockStateMachine } from '../lock/state_machine.js';
import type { NewCheckpoint } from '../paxos/checkpoint/store.js';
import { commandsIn } from '../paxos/driver/recovery.js';
import { encodeLevelRecord, LeveledStateMachine } from '../paxos/features/levels.js';
import { replicaSetOf } from '../protocol/cluster_map.js';
import { CATALOG_STORE } from '../protocol/store_list.js';
import { AfterGapMachine } from '../store/host/backup/after_gap.js';
import { type PausedList, RestorePause } from '../store/host/backup/pause.js';
import { StoreRenewal } from '../store/host/backup/renewal.js';
import { RestoreMarker } from '../store/host/backup/restore_marker.js';
import { TwoCutMachine } from '../store/host/backup/two_cuts.js';
import type { GroupState } from '../store/host/state/group_state.js';
import { StoreStateMachine } from '../store/host/state/state_machine.js';
import { PAUSED_FILE } from './paused_list.js';
import { counterRaiser, type Target } from './target.js';

/** The state of one Paxos group of the old cluster. */
export interface GroupImage {
  readonly group: number;
  /** Null if the values start at instance 1. The fields are those of a stored checkpoint. */
  readonly checkpoint: {
    readonly instance: number;
    readonly first_needed: number;
    readonly state: Uint8Array;
    readonly retention: Uint8Array;
  } | null;
  /** The Paxos values from `first_needed` on, without gaps. */
  readonly values: AsyncIterable<Uint8Array>;
  /** The values after this instance count only as far as they add something. It is not below the checkpoint's. */
  readonly additions_after?: number | undefined;
  /** Whether values may be missing after `additions_after`, so that the original results of commands are unknown. */
  readonly has_gap?: boolean;
  /** Called with the replayed state of a store's group, before its counters are raised. It may change the state. */
  readonly onReplayed?: (state: GroupState) => void;
  /** Set for group 0 of another store, which is read only because it may hold the catalog. */
  readonly other_store?: { readonly groups: number };
}

/** The contents of the new data folder. */
export interface Summary {
  readonly counts: Readonly<Record<string, number>>;
  readonly warnings: readonly string[];
  /** Set if the target is to be paused. */
  readonly paused?: PausedList | undefined;
  /** Set if the store is held, which is the normal case. A paused store is held only on request. */
  readonly held?: true | undefined;
}

/** A checkpoint without its Paxos membership. */
export type RebuiltGroup = Omit<NewCheckpoint, 'configurations'>;

/** Rebuilds the Paxos groups of one target, one at a time. The result depends only on the images and the cluster id. */
export class Rebuilder {
  readonly #target: Target;
  readonly #renews: boolean;
  readonly #raise: (counter: number) => number;
  readonly #renewal: StoreRenewal;
  readonly #pause: RestorePause | undefined;
  readonly #marker: RestoreMarker;
  readonly #counts: Record<string, number> = {};
  readonly #missing: Set<number>;

  /** The highest feature level in the old data. */
  #old_level = 0;

  /** Without `renews`, the states stay those of the old cluster, as in a backup. Throws PhxError CONFIG. */
  constructor(target: Target, { renews = true }: { readonly renews?: boolean } = {}) {
    this.#renews = renews;
    this.#target = target;
    this.#raise = counterRaiser(target.cluster_id);
    this.#pause = target.paused ? new RestorePause() : undefined;
    this.#renewal = new StoreRenewal(target.id, target.identity.groups, this.#raise, this.#pause);
    const is_held = target.service === 'store' && (!target.paused || target.hold === true);
    this.#marker = new RestoreMarker(target.cluster_id, is_held);
    this.#missing = new Set(Array(target.identity.groups).keys());
  }

  /**
   * Passes each value to `onValue` with its instance in the new cluster, and resolves to the checkpoint that covers
   * them all. Resolves to null for the group of another store.
   */
  async rebuild(
    image: GroupImage,
    onValue?: (instance: number, value: Uint8Array) => Promise<void> | undefined,
  ): Promise<RebuiltGroup | null> {
    const { group, other_store } = image;
    const { groups } = other_store ?? this.#target.identity;
    // A replica that joins later must get the checkpoint, and must never apply the old values. It gets the checkpoint
    // only if the log lacks instance 1, so a complete log is replayed one instance later.
    const checkpoint = image.checkpoint !== null && image.checkpoint.first_needed > 1 ? image.checkpoint : null;
    const shift = checkpoint === null ? 1 : 0;
    const service = this.#newMachine(groups, image, shift);
    const machine = new LeveledStateMachine(service, groups, FEATURE_LEVEL_MAX);
    let instance = (checkpoint?.first_needed ?? 2) - 1;
    let chain = 0;
    const covered = checkpoint?.instance ?? 0;
    if (checkpoint !== null) machine.restore(group, checkpoint.state, checkpoint.retention);
    if (instance === covered) machine.restored(group);
    for await (const value of image.values) {
      instance += 1;
      chain = crc32(value, chain);
      if (instance > covered) machine.apply(group, instance, commandsIn(value));
      else machine.reindex(group, instance, commandsIn(value));
      if (instance === covered) machine.restored(group);
      if (other_store === undefined) await onValue?.(instance, value);
    }
    if (instance - shift < (image.checkpoint?.instance ?? 0))
      throw new PhxError('LOG_CORRUPT', `group ${group}: the log ends before its checkpoint`);
    if (service instanceof StoreStateMachine) image.onReplayed?.(service.group(group));
    if (other_store !== undefined) {
      if (service instanceof StoreStateMachine) this.#renewal.adoptCatalog(service.group(group));
      return null;
    }
    this.#old_level = Math.max(this.#old_level, machine.levelOf(group));
    machine.apply(group, instance, [{ bytes: encodeLevelRecord(FEATURE_LEVEL_MAX), offset: 0 }]);
    if (this.#renews) this.#renew(service, group);
    this.#missing.delete(group);
    const first_needed = Math.min(machine.firstNeeded(group), instance + 1);
    const state = await machine.snapshot(group);
    const retention = machine.retention(group);
    return { instance, chain, first_needed, first_retained: first_needed, own_through: instance, state, retention };
  }

  /** Throws LOG_CORRUPT unless every Paxos group has been rebuilt. */
  finish(): Summary {
    if (this.#missing.size > 0) throw new PhxError('LOG_CORRUPT', `Paxos groups ${[...this.#missing]} are missing`);
    return {
      counts: this.#counts,
      warnings: [...this.#renewal.warnings, ...this.#levelWarnings(), ...this.#pauseWarnings()],
      ...(this.#pause && { paused: this.#pause.list }),
      ...(this.#marker.has_restore_hold && { held: true }),
    };
  }

  /**
   * Warns that the restore raises the feature level. The outbox must be migrated first: otherwise, the rows that a relay
   * before release 0.8.0 has sent would get new idempotency keys when they are sent again. So would the children of
   * repeated work, if a worker of 0.8.0 has spawned them and one of 1.0 does it again.
   */
  #levelWarnings(): string[] {
    if (!this.#renews || this.#target.service !== 'store' || this.#old_level >= FEATURE_LEVEL_MAX) return [];
    return [
      `The store rises from feature level ${this.#old_level} to ${FEATURE_LEVEL_MAX}. If you use the outbox, migrate ` +
        "PostgreSQL's schema with this release before you start a relay. If you may still roll back, run this " +
        'command with the older release instead. If workers of 0.8.0 have spawned children since the backup, let ' +
        'that release repeat the lost work: a newer worker may give those children other idempotency keys.',
    ];
  }

  /** The catalog that a later store rejoins may have pushing groups that are not known here. */
  #pauseWarnings(): string[] {
    const { id, paused, node_record } = this.#target;
    if (!paused || id === CATALOG_STORE || !node_record || replicaSetOf(node_record.list).generation === '') return [];
    return [
      `A group that did not push in the old data, but does now, is paused too. ${PAUSED_FILE} cannot list it, so ` +
        'the store logs its name: resume it with "phxqueue group resume".',
    ];
  }

  #newMachine(
    groups: number,
    { additions_after, has_gap }: GroupImage,
    shift: number,
  ): StoreStateMachine | LockStateMachine {
    if (this.#target.service === 'lock') return new LockStateMachine(groups, () => 0, 0);
    if (additions_after === undefined) return new StoreStateMachine(groups);
    const last_in_full = additions_after + shift;
    return has_gap ? new AfterGapMachine(groups, last_in_full, this.#raise) : new TwoCutMachine(groups, last_in_full);
  }

  #renew(machine: StoreStateMachine | LockStateMachine, group: number): void {
    if (machine instanceof LockStateMachine) {
      const table = machine.table(group);
      table.skipVersions(this.#raise(table.counter));
      this.#count('lock_keys', [...table.records()].length);
    } else {
      const list = this.#target.node_record?.list;
      this.#marker.mark(machine.group(group));
      this.#renewal.renew(machine.group(group), list !== undefined && replicaSetOf(list).generation !== '');
      this.#countStore(machine.group(group));
    }
  }

  #countStore({ queues, features }: GroupState): void {
    const partitions = [...features.partitions.values()];
    const lease_groups = partitions.flatMap(({ groups }) => [...groups.values()]);
    this.#count('queues', features.catalog.count);
    this.#count(
      'unsettled_messages',
      sum(lease_groups, ({ ledger }) => ledger.open_count),
    );
    this.#count('delayed_messages', features.delayed.count + sum(partitions, ({ delayed }) => delayed.table.count));
    this.#count('dead_letters', features.dead_letters.count + sum(lease_groups, ({ dead }) => dead.count));
    this.#count(
      'pub_items',
      sum(queues, ({ index }) => index.items),
    );
  }

  #count(name: string, amount: number): void {
    this.#counts[name] = (this.#counts[name] ?? 0) + amount;
  }
}

function sum<T>(list: readonly T[], read: (each: T) => number): number {
  return list.reduce((total, each) => total + read(each), 0);
}

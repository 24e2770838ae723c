/**
 * This folder holds the store's replicated state machine, its commands and its checkpoint format. ADD and CURSORS
 * maintain the index and the acknowledged cursors of each numbered queue, and their code is in numbered/. All other
 * commands belong to the features listed in features.ts.
 *
 * Every replica applies the same commands in the same order, so nothing here may depend on a clock, on configuration or
 * on randomness. Within a Paxos group, items are numbered from 1 in log order; that number is the item's cursor.
 */
import { assert } from '../../../errors.js';
import type { Command, StateMachine } from '../../../paxos/replicated_log.js';
import { applyAdd } from '../../numbered/add/apply_add.js';
import { applyCursors } from '../../numbered/get/apply_cursors.js';
import type { QueueState } from '../../numbered/queue/queue_state.js';
import { AuditResults } from '../../numbered/reconciliation/audits.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import type { PartitionListener } from '../partitions/listener.js';
import { CommandKind, decodeCommand, FEATURE_HANDLERS } from './command.js';
import type { Machine } from './feature.js';
import { FEATURES, type FeatureStates } from './features.js';
import { GroupState } from './group_state.js';
import { GroupRestore } from './restore.js';
import { encodeRetention, encodeSnapshot, firstItem } from './snapshot.js';

/** Applies the chosen commands of all Paxos groups of a store, and writes and restores their checkpoints. */
export class StoreStateMachine implements StateMachine, Machine {
  /** Called after an ADD has been applied to a queue or its restore hold has ended, to wake long polls. Must not throw. */
  onAppended: (queue_id: number) => void = () => undefined;
  /** Called when a Paxos group gains delayed items, from a command or from a checkpoint. Must not throw. */
  onDelayed: (group: number) => void = () => undefined;
  /** Set once the store serves named queues. */
  partition_listener: PartitionListener | null = null;
  /** Memory reserved for the delayed items that this replica is proposing. Not replicated. */
  proposed_delay_bytes = 0;
  /** Not replicated, and not reset by restoring a checkpoint. */
  readonly audit_results = new AuditResults();
  readonly #groups: GroupState[];
  /** The queues of all Paxos groups, by id. */
  readonly #queues = new Map<number, QueueState>();
  readonly #restores = new Map<number, GroupRestore>();

  constructor(groups: number) {
    this.#groups = Array.from({ length: groups }, (_, group) => new GroupState(group));
  }

  /** Applies the commands of one instance. An ADD returns an `AddResult`; each feature defines its own results. */
  apply(group: number, instance: number, commands: readonly Command[]): readonly unknown[] {
    const state = this.group(group);
    state.log_position = instance + 1;
    return commands.map((command) => this.#applyOne(state, instance, command));
  }

  snapshot(group: number): Uint8Array[] {
    return encodeSnapshot(this.group(group));
  }

  retention(group: number): Uint8Array[] {
    const state = this.group(group);
    state.skipped.trim(this.firstItemInstance(group));
    return [encodeRetention(state)];
  }

  firstNeeded(group: number): number {
    return Math.min(this.firstItemInstance(group), this.features(group).partitions.firstNeeded());
  }

  /** The instance of the oldest retained item of any pub, or Infinity if there is none. */
  firstItemInstance(group: number): number {
    return firstItem(this.group(group).queues)?.instance ?? Number.POSITIVE_INFINITY;
  }

  restore(group: number, snapshot: Uint8Array, retention: Uint8Array): void {
    const restore = new GroupRestore(group, snapshot, retention);
    this.#restores.set(group, restore);
    // The timeline (the append times of the instances) describes the local log, so it is replaced now. The rest of the
    // old state stays until `restored`.
    this.group(group).timeline = restore.state.timeline;
  }

  reindex(group: number, instance: number, commands: readonly Command[]): void {
    this.#restoreOf(group).reindex(instance, commands);
  }

  restored(group: number): void {
    const restore = this.#restoreOf(group);
    this.#restores.delete(group);
    const state = restore.finish();
    for (const { queue_id } of this.group(group).queues) this.#queues.delete(queue_id);
    for (const queue of state.queues) this.#queues.set(queue.queue_id, queue);
    this.#groups[group] = state;
    for (const feature of Object.values(FEATURES)) feature.restored?.(state, this);
  }

  /** The current state of a Paxos group. Fetch it again after an `await`: a checkpoint may have replaced it. */
  group(group: number): GroupState {
    const state = this.#groups[group];
    assert(state !== undefined, 'the Paxos group exists');
    return state;
  }

  /** The current states of all Paxos groups. */
  get paxos_groups(): readonly GroupState[] {
    return this.#groups;
  }

  /** Shorthand for `group(group).features`. */
  features(group: number): FeatureStates {
    return this.group(group).features;
  }

  /** Adds up a number over all Paxos groups. */
  sum(read: (features: FeatureStates) => number): number {
    return this.#groups.reduce((sum, { features }) => sum + read(features), 0);
  }

  /** The latest wall time of any Paxos group, or 0. The log may have later ones from before a reset of the time. */
  get newest_ms(): number {
    return Math.max(...this.#groups.map(({ timeline, features }) => features.partitions.wall_ms || timeline.newest_ms));
  }

  /** The state of a queue, or undefined if no command or Get has used the queue. */
  queue(queue_id: number): QueueState | undefined {
    return this.#queues.get(queue_id);
  }

  /** The state of a queue, created if missing. This is safe outside a command, because snapshots omit unused queues. */
  ensureQueue(queue_id: number): QueueState {
    let queue = this.#queues.get(queue_id);
    if (queue === undefined) {
      queue = this.group(groupOfQueue(queue_id, this.#groups.length)).addQueue(queue_id);
      this.#queues.set(queue_id, queue);
    }
    return queue;
  }

  /** Like `ensureQueue`, for a queue that a command names: asserts that the queue is in the command's Paxos group. */
  queueIn({ id }: { readonly id: number }, queue_id: number): QueueState {
    assert(groupOfQueue(queue_id, this.#groups.length) === id, `queue ${queue_id} does not belong to group ${id}`);
    return this.ensureQueue(queue_id);
  }

  /** All queues that a command or a Get has used. */
  queues(): Iterable<QueueState> {
    return this.#queues.values();
  }

  /** Cursor of the newest item of a Paxos group, or 0 if there is none. */
  lastCursor(group: number): number {
    return this.#groups[group]?.last_cursor ?? 0;
  }

  #restoreOf(group: number): GroupRestore {
    const restore = this.#restores.get(group);
    assert(restore !== undefined, 'restore() was called for the Paxos group');
    return restore;
  }

  #applyOne(group: GroupState, instance: number, { bytes, offset }: Command): unknown {
    const command = decodeCommand(bytes);
    if (command.kind === CommandKind.add) return applyAdd(this, group, instance, offset + command.body_offset, command);
    if (command.kind === CommandKind.cursors) return applyCursors(this, group, command);
    return FEATURE_HANDLERS.get(command.kind)?.apply(command, group, this, instance, offset) ?? null;
  }
}

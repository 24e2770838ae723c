/**
 * This folder holds the store's replicated state machine, its commands and its checkpoint format. The state machine
 * itself applies ADD and CURSORS, which maintain each queue's index and acknowledged cursors. All other commands belong
 * to the features listed in features.ts.
 *
 * Every replica applies the same commands in the same order, so nothing here may depend on a clock, on configuration or
 * on randomness. Within a Paxos group, items are numbered from 1 in log order; that number is the item's cursor.
 */
import { assert } from '../../errors.js';
import type { Command, StateMachine } from '../../paxos/replicated_log.js';
import { type ItemRanges, scanAddRequest } from '../../protocol/add_request.js';
import { type AddSequences, scanAddSequences } from '../../protocol/add_sequences.js';
import type { PartitionListener } from '../named/leases/feature.js';
import { CURSOR_NONE, type QueueCursors } from '../numbered/queue/cursors.js';
import type { QueueIndex } from '../numbered/queue/queue_index.js';
import { AuditResults } from '../numbered/reconciliation/audits.js';
import type { QueueLedger } from '../numbered/reconciliation/queue_ledger.js';
import { itemChecksum, viewOf } from '../shared/item_checksum.js';
import { groupOfQueue } from '../shared/paxos_group.js';
import { type AddCommand, CommandKind, type CursorsCommand, decodeCommand, FEATURE_HANDLERS } from './command.js';
import { FEATURES, type FeatureStates } from './features.js';
import { GroupState } from './group_state.js';
import { GroupRestore } from './restore.js';
import { encodeRetention, encodeSnapshot, firstItem } from './snapshot.js';

/** The result that the proposer of an ADD receives. */
export interface AddResult {
  /** Cursor of the first item. If `cursors` is null, the other items have consecutive cursors. */
  readonly first_cursor: number;
  /** Number of items appended. Duplicates are not counted here or in `item_bytes`. */
  readonly items: number;
  readonly item_bytes: number;
  /**
   * The cursor of each item if some were duplicates, else null. `CURSOR_NONE` stands for a duplicate whose original
   * cursor is no longer stored.
   */
  readonly cursors: readonly number[] | null;
  /** Set if nothing was appended, because the store cannot tell whether the items are duplicates. */
  readonly is_forgotten?: true;
}

/** The state of one queue. */
export interface QueueState {
  readonly queue_id: number;
  /** The Paxos group that replicates the queue. */
  readonly group: number;
  readonly index: QueueIndex;
  readonly cursors: QueueCursors;
  /** Digests of the appended and the delivered items, for reconciliation. */
  readonly ledger: QueueLedger;
  /** Totals over the life of the queue, including trimmed items. */
  added_items: number;
  added_bytes: number;
}

/** Applies the chosen commands of all Paxos groups of a store, and writes and restores their checkpoints. */
export class StoreStateMachine implements StateMachine {
  /** Called after an ADD has been applied to a queue, to wake long polls. Must not throw. */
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

  /** Shorthand for `group(group).features`. */
  features(group: number): FeatureStates {
    return this.group(group).features;
  }

  /** Adds up a number over all Paxos groups. */
  sum(read: (features: FeatureStates) => number): number {
    return this.#groups.reduce((sum, { features }) => sum + read(features), 0);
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
  queueIn({ id }: GroupState, queue_id: number): QueueState {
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
    if (command.kind === CommandKind.add) return this.#add(group, instance, offset + command.body_offset, command);
    if (command.kind === CommandKind.cursors) return this.#raiseCursors(group, command);
    return FEATURE_HANDLERS.get(command.kind)?.apply(command, group, this, instance, offset) ?? null;
  }

  /** `body_offset` is the offset of the Add request in the value of the instance. */
  #add(group: GroupState, instance: number, body_offset: number, command: AddCommand): AddResult {
    // The proposer parsed the same bytes. A failure here means that the releases disagree, and it stops the replica.
    const request = scanAddRequest(command.body);
    // Only the proposer checks that the queue is configured, because configurations may differ between replicas.
    const queue = this.queueIn(group, request.queue_id);
    const before = group.last_cursor;
    const bytes_before = queue.added_bytes;
    const view = viewOf(command.body);
    const { items: ranges } = request;
    const append = (position: number): void => {
      const start = ranges.startOf(position);
      const end = ranges.endOf(position);
      const { appended } = queue.ledger;
      const cursor = group.last_cursor + 1;
      const checksum = itemChecksum(view, start, end);
      queue.index.append(cursor, instance, body_offset + start, end - start, checksum, appended);
      appended.add(cursor, checksum);
      queue.added_items += 1;
      queue.added_bytes += end - start;
      group.last_cursor = cursor;
    };
    let cursors: readonly number[] | null = null;
    if (command.sequenced) {
      const sequences = scanAddSequences(command.body);
      assert(sequences !== null, 'a sequenced ADD has sequence numbers');
      if (command.has_share && group.features.sequences.isForgotten(queue.queue_id, sequences, queue.queue_id)) {
        for (let at = 0; at < ranges.length; at += 1) group.skipped.add(instance, body_offset + ranges.startOf(at));
        return { first_cursor: CURSOR_NONE, items: 0, item_bytes: 0, cursors: null, is_forgotten: true };
      }
      cursors = addSequenced(group, queue, instance, body_offset, { sequences, ...command }, ranges, append);
    } else if (command.released !== null) addReleased(group, instance, body_offset, command.released, ranges, append);
    else for (let position = 0; position < ranges.length; position += 1) append(position);
    const items = group.last_cursor - before;
    if (items > 0) group.features.audits.changed(queue);
    group.timeline.note(instance, command.timestamp_ms, command.body.length);
    this.onAppended(request.queue_id);
    const first_cursor = cursors === null ? before + 1 : (cursors[0] ?? CURSOR_NONE);
    return { first_cursor, items, item_bytes: queue.added_bytes - bytes_before, cursors };
  }

  #raiseCursors(group: GroupState, command: CursorsCommand): null {
    const { audits, replays } = group.features;
    for (const { queue_id, consumer_group, prev, mark } of command.updates) {
      assert(prev <= group.last_cursor, 'an acknowledged cursor is not beyond the newest item');
      const { cursors, ledger } = this.queueIn(group, queue_id);
      // `mark` is the digest of the delivered items, and a replay raises its epoch. Skip an update from an older epoch:
      // it may have been made before a replay, and would undo that replay.
      if (mark !== undefined && mark.epoch > 0 && ledger.isStale(consumer_group, mark)) continue;
      const { replicated_prev: before } = cursors.of(consumer_group);
      cursors.applyPrev(consumer_group, prev);
      // Ignore the marks that a snapshot would omit: those without a cursor, and those before the first AUDIT.
      if (mark === undefined || mark.epoch === 0 || prev === CURSOR_NONE || audits.last_instance === 0) continue;
      const deliveries = ledger.group(consumer_group);
      const { unaccounted } = deliveries.replicated.counters;
      deliveries.apply(mark);
      const missed = deliveries.replicated.counters.unaccounted - unaccounted;
      if (missed > 0) replays.countSkipped(queue_id, consumer_group, before, missed);
    }
    return null;
  }
}

/** Appends the items that are not duplicates. Returns the cursor of each item, or null if there was no duplicate. */
function addSequenced(
  group: GroupState,
  { queue_id }: QueueState,
  instance: number,
  body_offset: number,
  { sequences, timestamp_ms, has_share }: AddCommand & { readonly sequences: AddSequences },
  items: ItemRanges,
  append: (position: number) => void,
): readonly number[] | null {
  const appendRun = (position: number, count: number): number => {
    for (let i = 0; i < count; i += 1) append(position + i);
    return group.last_cursor + 1 - count;
  };
  const taken = group.features.sequences.take(queue_id, sequences, timestamp_ms, appendRun, has_share && queue_id);
  if (taken.every(({ is_new }) => is_new)) return null;
  const cursors: number[] = [];
  for (const { items: count, cursor, is_new } of taken) {
    for (let i = 0; i < count; i += 1) {
      if (!is_new) group.skipped.add(instance, body_offset + items.startOf(cursors.length));
      cursors.push(cursor + i);
    }
  }
  return cursors;
}

/** Moves due items from the delayed state to their queue. Skips the items that an earlier ADD has already moved. */
function addReleased(
  group: GroupState,
  instance: number,
  body_offset: number,
  released: readonly number[],
  items: ItemRanges,
  append: (position: number) => void,
): void {
  assert(released.length === items.length, 'each released item has a number');
  for (let position = 0; position < items.length; position += 1) {
    if (group.features.delayed.take(released[position] ?? 0)) append(position);
    else group.skipped.add(instance, body_offset + items.startOf(position));
  }
}

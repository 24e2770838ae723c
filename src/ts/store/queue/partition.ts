/**
 * The replicated state of one partition: its messages, and the lease groups that consume them.
 *
 * A message's record stays in the log, and the partition has only a reference to it. Normally a send appends that
 * reference to the table `messages`, and each group adds it to its backlog (`makeReady`). From then on each group leases
 * and settles the message by itself (lease_group.ts). A message that no group needs any more is *history*. It stays in
 * the table, for replays and for its status, until a tick removes it (../features/history/).
 *
 * A message with a delay first waits in `delayed`, where no group has it. It moves to `messages` when it falls due
 * (`makeDueReady`), and enters the groups that exist at that time.
 *
 * A message has two numbers. Its *position* is its place in a table, and all tables draw their positions from one counter.
 * Its *id* is normally its first position, and never changes. A message gets a new position when it falls due, and a
 * redrive adds a second reference with the same id. `copiesOf` returns all references to one message.
 *
 * This class owns the tables and the groups, and has the changes that concern all groups. The code of each command, such
 * as send.ts, grant.ts, settle.ts or purge.ts, writes the public fields directly.
 */
import { assert } from '../../errors.js';
import {
  decode,
  encode,
  type GroupEntry,
  type PartitionConfig,
  type QueueEntry,
  type QueueSettings,
  type ShareCommand,
} from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { settingsOf } from '../../protocol/queues/settings.js';
import type { SectionReader, SectionWriter } from '../shared/sections.js';
import type { CommandContext } from './command.js';
import { Features } from './feature.js';
import { LaneGroup } from './lanes/lane_group.js';
import { SharedBacklog } from './lanes/shared_backlog.js';
import type { GroupWithOutcomes, LeaseGroup, MessageSource } from './lease_group.js';
import { Level2Group } from './level_2/level_2_group.js';
import { type GroupPair, upgradeGroups } from './level_2/upgrade.js';
import { equalShare, LimitShares, MAX_BYTES_ID } from './limit_shares.js';
import { STATE_WEIGHTS } from './limits.js';
import { SparseState } from './sparse_state.js';
import { hasFeature } from './stored_levels.js';
import { DedupWindow } from './tables/dedup_window.js';
import { DelayedMessages } from './tables/delayed_messages.js';
import { followPurged } from './tables/last_purge.js';
import { type MessageRef, type MessageRun, movedRef } from './tables/message_ref.js';
import type { NamedTable } from './tables/message_table.js';
import { MessageTable, type RecordCopy, TableId } from './tables/message_table.js';
import { isUnfinished } from './unfinished.js';

/** The cost in steps that each group adds to making a message ready. */
const ENTER_COST = 1 / 8;
/** In a snapshot, the bits of `sources` from this one on announce optional parts. */
export const FIRST_PART_BIT = 2 ** 25;

/** The newest message that a limit has removed from a history before its time. */
export interface HistoryCut {
  /** A `HistoryLimit`. */
  readonly limit: string;
  readonly ended_ms: number;
  /** The latest time at which any removed message had become ready. Below feature level 9, it is `ended_ms`. */
  readonly ready_ms: number;
}

/** The records that some partitions refer to. */
export interface LogUse {
  /** The lowest instance that holds one, or Infinity if there is none. */
  first_instance: number;
  count: number;
  bytes: number;
}

/** The replicated state of one partition of a named queue, or of one queue of a pub that has lease groups. */
export class Partition implements MessageSource {
  // The identity and the settings.

  /** The partition's number in its store. */
  readonly queue_id: number;
  /** The place of the partition among those of its queue, from 0. */
  readonly index: number;
  /** The queue's entry in the catalog as of the last `configure`, with only the first of its partitions. */
  queue: QueueEntry;
  settings: QueueSettings;
  /** Whether a group has the setting `kinds`. */
  has_filters = false;

  // The messages and the groups.

  /** The messages that have become ready, in that order. It includes the history. */
  readonly messages = new MessageTable();
  /** The messages that are not due yet. Each filter counts those that its group would get. */
  readonly delayed = new DelayedMessages((ref, sign) => {
    for (const { filter } of this.shared?.groups ?? []) filter?.countDelayed(ref, sign);
  });
  /** The lease groups by id, in the order of the catalog. */
  readonly groups = new Map<number, LeaseGroup>();
  /** The indexes of `messages` that all groups use. It is null only below feature level 3. See `has_lanes`. */
  shared: SharedBacklog | null = null;
  #last_position = 0;
  /** The `history_end` while the queue has no group: its last groups had settled all messages before this position. */
  #groupless_history_end = 0;

  // What lets a send recognise a duplicate.

  /** The recent `dedup_id`s. */
  readonly dedup = new DedupWindow();
  /** For each group or partition that forwards messages to this one, the highest sequence number that it has sent. */
  readonly sources = new Map<string, number>();

  // Optional state.

  readonly features = new Features<LeaseGroup>();
  /** The state that only few messages have. `useSparse` creates it. */
  sparse: SparseState | null = null;
  /** The partition's shares of the queue's limits. It is null until a round of balancing has set one. See `shareOf`. */
  shares: LimitShares | null = null;
  /** The last time that a limit has cut the history short. It may be outdated, so read it with `currentCut`. */
  history_cut: HistoryCut | null = null;
  /** The first id stored at feature level 7. Earlier messages lack the hashes of their kinds, and pass every filter. */
  first_hashed_id = Number.POSITIVE_INFINITY;
  /** The messages from this id on were stored while the queue had `stable_keys`. */
  first_stable_id = Number.POSITIVE_INFINITY;
  /** The messages from this id on were stored at feature level 9. Earlier ones may have spawned children by index. */
  first_level_9_id = Number.POSITIVE_INFINITY;
  /** With `stable_keys`: the `end_position` when a group was last deleted. It may have handled the messages before it. */
  last_group_deletion = 0;
  /** For a pub: the items up to this cursor were there before a first group that started at the latest. */
  copied_after = 0;
  /** For a pub: all items up to this cursor have been copied into the partition or skipped. */
  copied_through = 0;

  // Statistics.

  /** The number of messages ever stored. */
  sent = 0;
  /** The number of messages that expired while the queue had no group. */
  expired = 0;
  /** The number of messages that every group has skipped because of its `kinds`. A purged one is not skipped. */
  unmatched = 0;

  // What the Paxos group's state (../host/partitions/state.ts) notes around each change. No snapshot has these fields.

  /** The feature level and the time of the command that is changing the partition. */
  level = 0;
  wall_ms = 0;
  /** The `state_bytes` and the number of `dedup_id`s after the last change, which the sums of the Paxos group contain. */
  counted_bytes = 0;
  counted_dedup_ids = 0;
  /** What `logUseOf` has measured, or null after a change. */
  log_use: LogUse | null = null;

  constructor(queue_id: number, { queue, index }: PartitionConfig, has_lanes: boolean) {
    assert(queue !== undefined, 'the configuration of a partition has its queue');
    this.queue_id = queue_id;
    this.index = index;
    this.queue = queue;
    this.settings = settingsOf(queue);
    if (has_lanes) this.shared = new SharedBacklog(this);
    this.configure(queue);
  }

  /** Whether the groups are `LaneGroup`s. Until the first command of feature level 3, they are `Level2Group`s. */
  get has_lanes(): boolean {
    return this.shared !== null;
  }

  /**
   * Whether commands may handle a run, which is a range of consecutive messages, in one step. Most of the sparse
   * state must see each message in its turn.
   */
  get allows_runs(): boolean {
    const { shared, sparse, level } = this;
    return shared !== null && (sparse === null || (hasFeature(level, 'dedup_once') && sparse.is_passive));
  }

  // Sizes and limits.

  /** The size with which the partition counts against `STATE_BYTES_MAX`, the limit of a Paxos group's state. */
  get state_bytes(): number {
    const { partition, dedup_id, source } = STATE_WEIGHTS;
    let bytes =
      partition + this.messages.state_bytes + this.delayed.table.state_bytes + (this.shared?.state_bytes ?? 0);
    for (const group of this.groups.values()) bytes += group.state_bytes;
    for (const state of this.features.states) bytes += state.state_bytes;
    bytes += this.delayed_tenant_bytes + (this.sparse?.state_bytes ?? 0);
    return bytes + this.dedup.count * dedup_id + this.sources.size * source;
  }

  /**
   * The state that the tenants of the delayed messages will take in the groups. It counts from the send on, because
   * nothing can refuse a message when it falls due.
   */
  get delayed_tenant_bytes(): number {
    return this.delayed.lane_count * this.groups.size * STATE_WEIGHTS.tenant;
  }

  /**
   * The size that counts against `max_bytes`: the delayed messages, and those that the slowest group has not settled.
   * With filters, it has those that any group has not settled. Without a group, it has those that wait for the first one.
   */
  get unconsumed_bytes(): number {
    if (this.has_filters) return this.#unsettled_bytes + this.delayed.table.sum.bytes;
    let bytes = this.groups.size === 0 ? this.messages.sumFrom(this.history_end).bytes : 0;
    for (const { ledger } of this.groups.values()) bytes = Math.max(bytes, ledger.open_bytes);
    return bytes + this.delayed.table.sum.bytes;
  }

  /** An upper bound on the size of the messages that any group has in its backlog, in flight or waiting for a retry. */
  get #unsettled_bytes(): number {
    let bytes = 0;
    for (const { ledger } of this.groups.values()) bytes += ledger.open_bytes;
    // Both sums can be too high. `bytes` counts a message once for each group. `needed_sum` counts it once in all, but
    // still has the messages of a recent purge.
    return Math.min(bytes, this.shared?.needed_sum.bytes ?? 0);
  }

  /** The `concurrency` of a group, or the queue's `max_bytes` for `MAX_BYTES_ID`. 0 means unlimited. */
  limitOf(group_id: number): number {
    return group_id === MAX_BYTES_ID ? this.settings.max_bytes : this.group(group_id).settings.concurrency;
  }

  /** The part of `limitOf` that this partition may use. All partitions get equal parts until balancing moves them. */
  shareOf(group_id: number): number {
    const limit = this.limitOf(group_id);
    const { partitions } = this.settings;
    const initial =
      group_id === MAX_BYTES_ID ? Math.floor(limit / partitions) : equalShare(limit, partitions, this.index);
    return this.shares?.of(group_id, limit) ?? initial;
  }

  /** Applies a step of a round of balancing. Returns false if the limit has changed since, or a later round has begun. */
  setShare(group_id: number, command: ShareCommand): boolean {
    if (command.limit !== this.limitOf(group_id)) return false;
    this.shares ??= new LimitShares();
    return this.shares.apply(group_id, command, this.shareOf(group_id));
  }

  // Positions.

  /**
   * The position from which no message is history. It is normally Infinity, because each group says which messages it
   * needs. There are two exceptions:
   *
   * - Without a group, the messages from this position on wait for the first one.
   * - Below feature level 3, it is the position of the slowest group.
   */
  get history_end(): number {
    let end = this.groups.size === 0 ? this.#groupless_history_end : Number.POSITIVE_INFINITY;
    for (const group of this.groups.values())
      if (group instanceof Level2Group) end = Math.min(end, group.next_position);
    return end;
  }

  /** The position that `newPosition` returns next. */
  get end_position(): number {
    return this.#last_position + 1;
  }

  /** The position of the first message that became ready at or after a time, or Infinity. */
  positionSince(time_ms: number): number {
    return this.messages.firstSince(time_ms)?.position ?? Number.POSITIVE_INFINITY;
  }

  /** Returns a position that is higher than all earlier ones. */
  newPosition(): number {
    this.#last_position += 1;
    return this.#last_position;
  }

  /** Continues the positions, and so the message ids, after a higher one. */
  skipPositions(through: number): void {
    this.#last_position = through;
  }

  // Questions about messages.

  /** The references to a message in `messages`. A message that was neither delayed nor redriven needs no search. */
  copiesOf(id: number): MessageRef[] {
    const usual = this.shared?.first_copies.hasCopy(id) === false ? this.messages.get(id) : undefined;
    return usual?.id === id ? [usual] : this.messages.withId(id);
  }

  /**
   * Whether a message is delayed, or is in some group's backlog or `unsettled`. A dead letter counts as settled. In a queue
   * without groups, it says whether the message still waits for the first one.
   */
  isUnsettled(id: number): boolean {
    const { delayed, groups, sparse } = this;
    if (delayed.table.firstWithId(id) !== undefined) return true;
    const copies = this.copiesOf(id);
    if (groups.size === 0) {
      const isOver = (position: number): boolean =>
        Boolean(sparse?.aborted.has(position) || sparse?.replaced.has(position));
      return copies.some(({ position }) => position >= this.history_end && !isOver(position));
    }
    return [...groups.values()].some(
      (group) => group.unsettled.get(id) !== undefined || group.backlogWith(id, copies).length > 0,
    );
  }

  /**
   * Whether a group has yet to finish a message, and has neither aborted it nor will skip it. Group 0 means any group. In
   * a queue without groups, it is the same as `isUnsettled`.
   */
  willRun(id: number, group_id = 0): boolean {
    if (this.groups.size === 0) return this.isUnsettled(id);
    const groups = group_id === 0 ? [...this.groups.values()] : [this.group(group_id)];
    const delayed = this.has_filters ? this.delayed.table.firstWithId(id) : undefined;
    const skips = (group: LeaseGroup): boolean => delayed !== undefined && !group.accepts(delayed);
    return groups.some((group) => !skips(group) && !group.isAbortRequested(id) && isUnfinished(this, group, id));
  }

  /** Whether a message was stored while the queue had `stable_keys`. */
  hasStableKeys(id: number): boolean {
    return id >= this.first_stable_id;
  }

  /**
   * After a restore: whether the lost cluster may have delivered a message. Without `stable_keys`, that is known only for
   * the `pending` rows of an outbox that were sent again.
   */
  mayHaveRun(id: number): boolean {
    return this.sparse?.may_have_run.has(id) === true;
  }

  /** Whether any group has a dead letter of a message. */
  hasDeadLetter(id: number): boolean {
    return this.lane_groups.some(({ dead }) => dead.count > 0 && dead.firstWithId(id) !== undefined);
  }

  /** The number of delayed messages that pass a group's filter, and that it has not purged. */
  delayedCount({ entry, filter }: LeaseGroup): number {
    if (filter !== null) return filter.delayed_count;
    return this.delayed.table.count - (this.sparse?.purged_delays.of(entry.group_id)?.count ?? 0);
  }

  // The groups.

  /** Returns a group. Throws QueueError if it has been deleted or has not been installed yet. */
  group(group_id: number): LeaseGroup {
    const group = this.groups.get(group_id);
    if (group !== undefined) return group;
    const { name, last_group_id } = this.queue;
    if (group_id > last_group_id) throw new QueueError('unavailable', `a group of queue "${name}" is being created`);
    throw new QueueError('group_not_found', `the group of queue "${name}" has been deleted`);
  }

  /** The groups, or none while the partition still has the form of feature level 2. No master serves it in that form. */
  get lane_groups(): readonly LaneGroup[] {
    return this.shared?.groups ?? [];
  }

  /** The one of `lane_groups` that has an id. */
  findLaneGroup(group_id: number): LaneGroup | undefined {
    const group = this.groups.get(group_id);
    return group instanceof LaneGroup ? group : undefined;
  }

  /** Like `group`, for a master, and for a command that exists only from feature level 3 on. */
  laneGroup(group_id: number): LaneGroup {
    const group = this.group(group_id);
    assert(group instanceof LaneGroup, 'the partition is at feature level 3');
    return group;
  }

  /** Returns `sparse`, and creates it if necessary. */
  useSparse(): SparseState {
    assert(this.shared !== null, 'a partition with sparse state has lanes');
    this.sparse ??= new SparseState(this);
    return this.sparse;
  }

  /** Adopts a version of the queue's catalog entry: updates the settings, and creates and deletes groups. */
  configure(queue: QueueEntry): void {
    this.queue = queue;
    this.settings = settingsOf(queue);
    if (this.settings.stable_keys) this.first_stable_id = Math.min(this.first_stable_id, this.end_position);
    this.has_filters = queue.groups.some(({ kinds }) => kinds.length > 0);
    const had_groups = this.groups.size > 0;
    // When the last group goes, the oldest message that was not settled waits for the next group. So do all later ones,
    // even if they were settled.
    if (had_groups && queue.groups.length === 0)
      this.#groupless_history_end = Math.min(...Array.from(this.groups.values(), (group) => group.settledBefore()));
    const deleted = this.#installGroups(queue);
    this.#dropGroups(deleted);
    this.#listLaneGroups();
    // A first group may skip messages that have waited for long. Ticks record that these have ended now, so that their
    // time in the history does not count from their sends.
    if (!had_groups && this.has_filters)
      this.shared?.groups[0]?.endings.recordTimesLater(this.messages.positionsFrom(this.#groupless_history_end));
    this.sparse?.purged_delays.review();
  }

  /** Makes `groups` match a catalog entry, and returns the groups that the entry no longer has. */
  #installGroups(queue: QueueEntry): LeaseGroup[] {
    const earlier = new Map(this.groups);
    this.groups.clear();
    for (const entry of queue.groups) {
      const settings = settingsOf(queue, entry);
      const group = earlier.get(entry.group_id) ?? this.#newGroup(entry, settings);
      const is_new = !earlier.delete(entry.group_id);
      if (is_new) group.start(entry.starts_at_latest, this.end_position);
      group.configure(entry, settings);
      this.groups.set(entry.group_id, group);
    }
    return [...earlier.values()];
  }

  /** Frees what deleted groups have used. Ticks then mark their messages as finished, and sweep their rows. */
  #dropGroups(deleted: readonly LeaseGroup[]): void {
    if (deleted.length > 0 && this.settings.stable_keys) this.last_group_deletion = this.end_position;
    for (const { entry } of deleted) this.shares?.forget(entry.group_id);
    for (const group of deleted) {
      if (!(group instanceof LaneGroup)) continue;
      group.redrives.forgetLifted();
      group.dropAll();
    }
    if (deleted.some(({ dead }) => dead.count > 0 || this.sparse?.keeps_progress)) this.sparse?.startSweep();
  }

  #newGroup(entry: GroupEntry, settings: QueueSettings): LeaseGroup {
    return this.shared === null
      ? new Level2Group(this, entry, settings)
      : new LaneGroup(this, this.shared, entry, settings);
  }

  /** Updates `shared.groups`, which has the same groups as `groups`, as an array of `LaneGroup`s. */
  #listLaneGroups(): void {
    if (this.shared !== null)
      this.shared.groups = [...this.groups.values()].filter((group) => group instanceof LaneGroup);
  }

  /** Converts the partition from feature level 2 to level 3. */
  upgrade(): void {
    const shared = new SharedBacklog(this);
    this.shared = shared;
    const pairs: GroupPair[] = [];
    for (const [group_id, old] of this.groups) {
      assert(old instanceof Level2Group, 'a partition is converted once');
      const next = new LaneGroup(this, shared, old.entry, old.settings);
      pairs.push([old, next]);
      this.groups.set(group_id, next);
    }
    this.#listLaneGroups();
    upgradeGroups(pairs, this.messages, shared);
  }

  // Messages that become ready.

  /**
   * Appends a message to `messages`, and normally to the backlog of every group. A group does not get it if its filter
   * skips it, or if it has purged it during its delay. `delayed` is the reference that the message had during that delay.
   */
  makeReady(ref: MessageRef, delayed?: MessageRef): void {
    const purgers = delayed && this.sparse?.purged_delays.take(delayed.position);
    if (delayed && purgers) followPurged(purgers, delayed.position, ref.position);
    if (purgers?.length || this.has_filters) this.#makeReadyForSome(ref, purgers);
    else {
      if (this.shared === null) this.messages.append(ref);
      else this.shared.append(ref, this.shared.groups);
      for (const { ledger } of this.groups.values()) ledger.entered.add(ref);
    }
    // A group may have aborted the message while it was delayed.
    if (this.sparse !== null) for (const { aborts } of this.groups.values()) aborts?.endIfAborted(ref.id);
    if (delayed !== undefined) for (const feature of this.features.hooks) feature.due?.(ref);
  }

  /**
   * Like `makeReady`, for a run of new messages that have the time of the current command. It requires `allows_runs`, and
   * falls back to single messages while ticks have work left from a replay or a purge, or after the time was set back.
   */
  makeRunReady(run: MessageRun, wall_ms: number): void {
    const { shared } = this;
    if (shared === null || shared.is_behind || wall_ms < this.messages.newest_ms) {
      for (const ref of run.refs) this.makeReady(ref);
    } else if (this.has_filters) this.#makeRunReadyForSome(run, shared);
    else {
      shared.appendRun(run);
      for (const { ledger } of shared.groups) ledger.entered.merge(run.sum);
    }
  }

  /** Makes the due messages ready, earliest first, as far as the command's steps go. Later commands do the rest. */
  makeDueReady(now: CommandContext): void {
    const { wall_ms } = now;
    const cost = 1 + ENTER_COST * (this.shared?.groups.length ?? 0);
    for (const steps = now.steps(); this.delayed.next_due_ms <= wall_ms && steps.take(cost); ) {
      const ref = this.delayed.takeDue(wall_ms);
      if (ref !== undefined) this.makeReady(movedRef(ref, this.newPosition(), wall_ms), ref);
    }
  }

  /**
   * Makes a message ready for the groups that accept it, and marks it as skipped or purged in the others. The ledgers of
   * the `purgers` have already counted it, at the time of their purge.
   */
  #makeReadyForSome(ref: MessageRef, purgers: readonly GroupWithOutcomes[] = []): void {
    const takers: LaneGroup[] = [];
    for (const group of this.shared?.groups ?? []) {
      if (purgers.includes(group)) continue;
      if (group.accepts(ref)) takers.push(group);
      else {
        group.outcomes.bulk.skipped.add(ref.position);
        // Only a message that was delayed can have a caller that already waits for its outcome.
        if (ref.id !== ref.position) group.onSettled?.(ref.id);
      }
    }
    this.shared?.append(ref, takers);
    for (const { ledger } of takers) ledger.entered.add(ref);
    for (const group of purgers) {
      group.outcomes.bulk.purged.add(ref.position);
      // `gaps` has the messages that have ended while an earlier one of their key may still wait.
      this.useSparse().of(group).gaps.add(ref.position);
    }
    if (takers.length + purgers.length === 0) this.unmatched += 1;
  }

  /** Does the same for a run. It marks the whole run as skipped first, so a message costs only the groups that take it. */
  #makeRunReadyForSome({ refs, first, last }: MessageRun, shared: SharedBacklog): void {
    for (const { outcomes } of shared.groups) outcomes.bulk.skipped.addRange(first, last);
    const takers_of_kind = new Map<number | undefined, LaneGroup[]>();
    for (const ref of refs) {
      let takers = takers_of_kind.get(ref.kind_hash);
      if (takers === undefined) {
        takers = shared.groups.filter((group) => group.accepts(ref));
        takers_of_kind.set(ref.kind_hash, takers);
      }
      for (const { outcomes, ledger } of takers) {
        outcomes.bulk.skipped.delete(ref.position);
        ledger.entered.add(ref);
      }
      shared.append(ref, takers);
      if (takers.length === 0) this.unmatched += 1;
    }
  }

  /** Tells the features that a message that had ended is unfinished again. */
  reopened(id: number): void {
    for (const feature of this.features.hooks) feature.reopened?.(id);
  }

  // Messages that leave for all groups.

  /** Removes a reference from `messages`, after the caller has added its message to the delayed ones. */
  removeForDelay(ref: MessageRef): void {
    this.shared?.remove(ref, true);
  }

  /** Removes a delayed message for all groups. `is_in_history` means that the caller has added it to `messages`. */
  discardDelayed(ref: MessageRef, is_in_history = false): void {
    for (const group of this.groups.values()) {
      if (!group.getsDelayed(ref)) continue;
      group.ledger.entered.add(ref);
      group.ledger.settle(ref, 'discarded');
      group.aborts?.delayEnded(ref.id);
    }
    this.delayed.remove(ref.position);
    this.sparse?.purged_delays.take(ref.position);
    if (!is_in_history) this.sparse?.forgetIfGone(ref.id);
    this.#announceRemoval(ref.id);
  }

  /** Removes a message for all groups, also from the history. Returns false if the partition does not have it. */
  cancel(id: number): boolean {
    const [delayed] = this.delayed.table.withId(id);
    // Below feature level 3, each group keeps its redriven copies in a table of its own.
    const refs = this.messages.withId(id).slice(0, this.has_lanes ? undefined : 1);
    let is_found = delayed !== undefined || refs.length > 0;
    if (delayed !== undefined) this.discardDelayed(delayed);
    for (const group of this.groups.values()) if (group.cancel(id, refs)) is_found = true;
    for (const ref of refs) {
      if (this.shared === null) this.messages.remove(ref.position);
      else this.shared.remove(ref);
    }
    this.#announceRemoval(id);
    return is_found;
  }

  /** Tells this replica's callers that wait for the outcome of a message. */
  #announceRemoval(id: number): void {
    for (const { onSettled } of this.shared?.groups ?? []) onSettled?.(id);
  }

  // The log and snapshots.

  /** Points the references of one of `tables` to a copy of their record, so that the old log can be truncated. */
  relocate({ table, refs }: NamedTable, copy: RecordCopy): void {
    refs.relocate(copy);
    if (table !== TableId.MESSAGES) return;
    for (const { taken, unsettled } of this.shared?.groups ?? [])
      if (taken.has(copy.position)) unsettled.relocate(copy);
  }

  /** Every collection that refers to records in the log. */
  *tables(): Generator<NamedTable> {
    yield { table: TableId.MESSAGES, group_id: 0, refs: this.messages };
    yield { table: TableId.DELAYED, group_id: 0, refs: this.delayed.table };
    for (const state of this.features.states) yield* state.tables?.() ?? [];
    for (const [group_id, group] of this.groups)
      for (const [table, refs] of group.tables()) yield { table, group_id, refs };
  }

  /**
   * Writes `queue_id i32 | PartitionConfig | last position, copied_through, sent, expired, end of the history without
   * groups, copied_after: 6 x u64 | sources u32 | sources x (name, sequence u64)`, and then the messages, the delayed
   * messages, the `dedup_id`s, from level 3 on the shared backlog, and each group. `part_bits` are added to `sources`, and
   * announce what the host writes after all this (../host/partitions/format.ts).
   */
  encode(writer: SectionWriter, part_bits: number): void {
    writer.reserve(4);
    writer.i32(this.queue_id).sized(encode('PartitionConfig', { queue: this.queue, index: this.index }));
    writer.reserve(52);
    writer.u64(this.#last_position).u64(this.copied_through).u64(this.sent).u64(this.expired);
    writer.u64(this.#groupless_history_end).u64(this.copied_after);
    writer.u32(this.sources.size + part_bits);
    for (const [name, sequence] of this.sources) {
      writer.sized(Buffer.from(name)).reserve(8);
      writer.u64(sequence);
    }
    for (const part of [this.messages, this.delayed.table, this.dedup, this.shared, ...this.groups.values()])
      part?.encode(writer);
  }

  /**
   * Reads what `encode` has written, and returns the partition with its `part_bits`. `new_number` replaces the `queue_id`
   * of a partition that has moved. Throws LOG_CORRUPT.
   */
  static decode(reader: SectionReader, has_lanes: boolean, new_number?: number): [Partition, part_bits: number] {
    const queue_id = reader.i32();
    const partition = new Partition(new_number ?? queue_id, decode('PartitionConfig', reader.sized()), has_lanes);
    partition.#last_position = reader.u64();
    partition.copied_through = reader.u64();
    partition.sent = reader.u64();
    partition.expired = reader.u64();
    partition.#groupless_history_end = reader.u64();
    partition.copied_after = reader.u64();
    const sources_and_bits = reader.u32();
    for (let left = sources_and_bits % FIRST_PART_BIT; left > 0; left -= 1) {
      partition.sources.set(Buffer.from(reader.sized()).toString(), reader.u64());
    }
    const { messages, delayed, dedup, shared, groups } = partition;
    for (const part of [messages, delayed, dedup, shared, ...groups.values()]) part?.decode(reader);
    return [partition, sources_and_bits - (sources_and_bits % FIRST_PART_BIT)];
  }
}

import { hasFeature } from '../../../../common/queue_api/feature_levels.js';
import { assert } from '../../../../errors.js';
import {
  decode,
  encode,
  type GroupEntry,
  type PartitionConfig,
  type QueueEntry,
  type QueueSettings,
  type RescheduleCommand,
  type ShareCommand,
} from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { settingsOf } from '../../../../protocol/queues/settings.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DurableSources } from '../durable_sources.js';
import { WaitingSends } from '../forwarding/waiting_sends.js';
import { Schedules } from '../schedules/state.js';
import { rescheduleWait } from '../workflows/waits.js';
import type { CommandContext } from './command.js';
import { JobControl } from './control/job_control.js';
import { DedupWindow } from './dedup_window.js';
import { DelayedMessages } from './delayed_messages.js';
import { DeliveryState } from './delivery.js';
import { EndLog } from './end_log.js';
import type { HistoryCut } from './history.js';
import type { KindFilter } from './lanes/kind_filter.js';
import { LaneGroup } from './lanes/lane_group.js';
import { SharedBacklog } from './lanes/shared_backlog.js';
import type { LeaseGroup, MessageSource } from './lease_group.js';
import { Level2Group } from './level_2/level_2_group.js';
import { type GroupPair, upgradeGroups } from './level_2/upgrade.js';
import { equalShare, LimitShares, MAX_BYTES_ID } from './limit_shares.js';
import { STATE_WEIGHTS } from './limits.js';
import type { LogUse } from './log_use.js';
import { type MessageRef, type MessageRun, MessageSum, movedRef } from './message_ref.js';
import { MessageTable, type RecordCopy, type Relocatable, TableId } from './message_table.js';
import { decodePartitionSections, encodePartitionSections } from './partition_sections.js';
import { isUnfinished } from './unfinished.js';

/** The bit of the encoded number of sources that announces the control state. */
const HAS_CONTROL = 2 ** 31;
/** The bits that announce the `level_5_parts` of the control state, and the groups' logs of ends. */
const HAS_LEVEL_5_CONTROL = 2 ** 30;
const HAS_ENDS = 2 ** 29;
/** The bit that announces the shares of the queue's limits. */
const HAS_SHARES = 2 ** 28;
/** The bit that announces the cut of the history. */
const HAS_HISTORY_CUT = 2 ** 27;
/** The bit that announces the state of filters and holds. */
const HAS_FILTERS_OR_HOLDS = 2 ** 26;
/** The bit that announces the tagged sections. It is the last such bit, because new state gets a section instead. */
const HAS_SECTIONS = 2 ** 25;

/** The cost in steps that each group adds to making a message ready. */
const ENTER_COST = 1 / 8;

/** A collection of references, with the numbers by which a CARRY command names it. */
export interface NamedTable {
  readonly table: number;
  /** 0 for the partition's own tables. */
  readonly group_id: number;
  readonly refs: Relocatable;
}

/** The replicated state of one partition of a named queue, or of one queue of a pub that has lease groups. */
export class Partition implements MessageSource {
  /** The partition's number in its store. */
  readonly queue_id: number;
  /** The position of the partition among those of its queue. */
  readonly index: number;
  /** The queue as of the last install, with only the first of its partitions. */
  queue: QueueEntry;
  settings: QueueSettings;
  /** The feature level and the time of the command that is changing the partition. No snapshot has them. */
  level = 0;
  wall_ms = 0;
  /** The `state_bytes` and the `dedup_id`s after the last change, which the sums of the Paxos group contain. */
  counted_bytes = 0;
  counted_dedup_ids = 0;
  /** What `logUseOf` has measured, or null after a change. */
  log_use: LogUse | null = null;
  readonly messages = new MessageTable();
  /** What the groups' lanes have in common. It exists exactly if the partition `has_lanes`. */
  shared: SharedBacklog | null = null;
  readonly delayed = new DelayedMessages((ref, sign) => {
    for (const { filter } of this.shared?.groups ?? []) filter?.countDelayed(ref, sign);
  });
  /** The messages that are being returned to the queue whose dead letters they are (returns.ts). */
  readonly returning = new MessageTable();
  readonly dedup = new DedupWindow();
  /** By id, in the order of the catalog. */
  readonly groups = new Map<number, LeaseGroup>();
  /** For each group or partition that forwards messages to this one, the highest sequence number that it has sent. */
  readonly sources = new Map<string, number>();
  readonly durable_sources = new DurableSources();
  readonly waiting_sends = new WaitingSends(this);
  /** Null until a schedule has used the partition. */
  schedules: Schedules | null = null;
  /** Null while no round of balancing has set a share. */
  shares: LimitShares | null = null;
  control: JobControl | null = null;
  /** It may be outdated, so read it with `currentCut`. */
  history_cut: HistoryCut | null = null;
  /** For a pub: the items up to this cursor were there before a first group that started at the latest. */
  copied_after = 0;
  /** For a pub: all items up to this cursor have been copied into the partition or skipped. */
  copied_through = 0;
  /** The number of messages ever stored. */
  sent = 0;
  /** The number of messages that expired while the queue had no group. */
  expired = 0;
  /** The number of messages that every group has skipped because of its `kinds`. */
  unmatched = 0;
  first_hashed_id = Number.POSITIVE_INFINITY;
  /** The messages from this id on were stored while the queue had `stable_keys`. */
  first_stable_id = Number.POSITIVE_INFINITY;
  /** Whether a group has `kinds`. */
  has_filters = false;
  #last_position = 0;
  /** The `history_end` while the queue has no group: its last groups had settled all messages before this position. */
  #groupless_history_end = 0;

  constructor(queue_id: number, { queue, index }: PartitionConfig, has_lanes: boolean) {
    assert(queue !== undefined, 'the configuration of a partition has its queue');
    this.queue_id = queue_id;
    this.index = index;
    this.queue = queue;
    this.settings = settingsOf(queue);
    if (has_lanes) this.shared = new SharedBacklog(this.messages);
    this.configure(queue);
  }

  /** Whether the groups are `LaneGroup`s. Until the first command of feature level 3, they are `Level2Group`s. */
  get has_lanes(): boolean {
    return this.shared !== null;
  }

  /** Whether commands may apply a `MessageRun` at once. The control state must see each message in its turn. */
  get allows_runs(): boolean {
    return this.shared !== null && this.control === null;
  }

  /** The size with which the partition counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { partition, dedup_id, source } = STATE_WEIGHTS;
    let bytes =
      partition + this.messages.state_bytes + this.delayed.table.state_bytes + (this.shared?.state_bytes ?? 0);
    for (const group of this.groups.values()) bytes += group.state_bytes;
    bytes += this.returning.state_bytes + this.delayed_tenant_bytes + (this.control?.state_bytes ?? 0);
    bytes += this.durable_sources.state_bytes + this.waiting_sends.state_bytes + (this.schedules?.state_bytes ?? 0);
    return bytes + this.dedup.count * dedup_id + this.sources.size * source;
  }

  /** The state that the tenants of the delayed messages will take. It counts at once, because nothing can refuse it later. */
  get delayed_tenant_bytes(): number {
    return this.delayed.lane_count * this.groups.size * STATE_WEIGHTS.tenant;
  }

  /** The size that counts against `max_bytes`: delayed messages, and those that the slowest group has not settled. */
  get unconsumed_bytes(): number {
    if (this.has_filters) return this.#unsettled_bytes + this.delayed.table.sum.bytes;
    let bytes = this.groups.size === 0 ? this.messages.sumFrom(this.history_end).bytes : 0;
    for (const { ledger } of this.groups.values()) bytes = Math.max(bytes, ledger.open_bytes);
    return bytes + this.delayed.table.sum.bytes;
  }

  /** The size of the messages that any group has not settled. With filters, the slowest group has only some of them. */
  get #unsettled_bytes(): number {
    let bytes = 0;
    for (const { ledger } of this.groups.values()) bytes += ledger.open_bytes;
    // The first sum counts a message once for each group, and the second still has those of a recent purge.
    return Math.min(bytes, this.shared?.held_sum.bytes ?? 0);
  }

  /** The history is the messages before this position that no group holds. */
  get history_end(): number {
    let end = this.groups.size === 0 ? this.#groupless_history_end : Number.POSITIVE_INFINITY;
    for (const group of this.groups.values())
      if (group instanceof Level2Group) end = Math.min(end, group.next_position);
    return end;
  }

  /** Whether the current command's purge of a group covers the delayed messages. */
  get purges_delayed(): boolean {
    return this.groups.size === 1 || hasFeature(this.level, 'purge_of_delayed');
  }

  /** Whether such a purge must not just delete them, because another group needs them or the history keeps their status. */
  get #marks_purged_delays(): boolean {
    return this.groups.size > 1 || (this.settings.history_ms > 0 && hasFeature(this.level, 'purge_of_delayed'));
  }

  /** A position that is higher than all positions so far. */
  get end_position(): number {
    return this.#last_position + 1;
  }

  /** The `concurrency` of a group, or the queue's `max_bytes` for `MAX_BYTES_ID`. 0 means unlimited. */
  limitOf(group_id: number): number {
    return group_id === MAX_BYTES_ID ? this.settings.max_bytes : this.group(group_id).settings.concurrency;
  }

  /** The part of `limitOf` that this partition may use. */
  shareOf(group_id: number): number {
    const limit = this.limitOf(group_id);
    const { partitions } = this.settings;
    const initial =
      group_id === MAX_BYTES_ID ? Math.floor(limit / partitions) : equalShare(limit, partitions, this.index);
    return this.shares?.of(group_id, limit) ?? initial;
  }

  /** Applies a step of a round of balancing, and returns whether it was accepted. */
  setShare(group_id: number, command: ShareCommand): boolean {
    if (command.limit !== this.limitOf(group_id)) return false;
    this.shares ??= new LimitShares();
    return this.shares.apply(group_id, command, this.shareOf(group_id));
  }

  /** The position of the first message that became ready at or after a time, or Infinity. */
  positionSince(time_ms: number): number {
    return this.messages.firstSince(time_ms)?.position ?? Number.POSITIVE_INFINITY;
  }

  newPosition(): number {
    this.#last_position += 1;
    return this.#last_position;
  }

  useControl(): JobControl {
    assert(this.shared !== null, 'the partition is at feature level 4');
    this.control ??= new JobControl(this);
    this.shared.control = this.control;
    return this.control;
  }

  /** The references to a message in the table. One that was neither delayed nor redriven needs no search. */
  copiesOf(id: number): MessageRef[] {
    const usual = this.shared?.first_copies.hasCopy(id) === false ? this.messages.get(id) : undefined;
    return usual?.id === id ? [usual] : this.messages.withId(id);
  }

  /** Whether a group has yet to settle a message. A dead letter is settled. Without groups, the first one will get it. */
  isUnsettled(id: number): boolean {
    const { delayed, groups, control } = this;
    if (delayed.table.firstWithId(id) !== undefined) return true;
    const copies = this.copiesOf(id);
    if (groups.size === 0) {
      const isOver = (position: number): boolean =>
        Boolean(control?.aborted.has(position) || control?.replaced.has(position));
      return copies.some(({ position }) => position >= this.history_end && !isOver(position));
    }
    return [...groups.values()].some(
      (group) => group.unsettled.get(id) !== undefined || group.backlogWith(id, copies).length > 0,
    );
  }

  /** Whether a message is unsettled and not aborted in a group. Group 0 means any, or the first one of a queue without. */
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

  /** Whether a lost cluster may have delivered a message. Without `stable_keys`, only resent `pending` rows count. */
  mayHaveRun(id: number): boolean {
    return this.control?.may_have_run.has(id) === true;
  }

  /** The number of delayed messages that pass a group's filter, and that it has not purged. */
  delayedCount({ entry, filter }: LeaseGroup): number {
    if (filter !== null) return filter.delayed_count;
    return this.delayed.table.count - (this.control?.purged_delays.of(entry.group_id)?.count ?? 0);
  }

  /** Continues the positions, and so the message ids, after a higher one. */
  skipPositions(through: number): void {
    this.#last_position = through;
  }

  /** Returns a group. Throws QueueError if it has been deleted or has not been installed yet. */
  group(group_id: number): LeaseGroup {
    const group = this.groups.get(group_id);
    if (group !== undefined) return group;
    const { name, last_group_id } = this.queue;
    if (group_id > last_group_id) throw new QueueError('unavailable', `a group of queue "${name}" is being created`);
    throw new QueueError('group_not_found', `the group of queue "${name}" has been deleted`);
  }

  /** Like `group`, for a command that exists only from feature level 3 on. */
  laneGroup(group_id: number): LaneGroup {
    const group = this.group(group_id);
    assert(group instanceof LaneGroup, 'the partition is at feature level 3');
    return group;
  }

  /** Adopts a version of the queue: updates the settings, and creates and deletes groups. */
  configure(queue: QueueEntry): void {
    this.queue = queue;
    this.settings = settingsOf(queue);
    if (this.settings.stable_keys) this.first_stable_id = Math.min(this.first_stable_id, this.end_position);
    this.has_filters = queue.groups.some(({ kinds }) => kinds.length > 0);
    const earlier = new Map(this.groups);
    const had_groups = earlier.size > 0;
    if (queue.groups.length === 0 && earlier.size > 0) {
      this.#groupless_history_end = Math.min(...Array.from(earlier.values(), (group) => group.settledBefore()));
    }
    this.groups.clear();
    for (const entry of queue.groups) {
      const settings = settingsOf(queue, entry);
      const group = earlier.get(entry.group_id) ?? this.#newGroup(entry, settings);
      if (!earlier.delete(entry.group_id)) group.start(entry.starts_at_latest, this.end_position);
      group.configure(entry, settings);
      this.groups.set(entry.group_id, group);
    }
    for (const group_id of earlier.keys()) this.shares?.forget(group_id);
    for (const deleted of earlier.values()) if (deleted instanceof LaneGroup) deleted.dropAll();
    if ([...earlier.values()].some(({ dead, workflows }) => dead.count > 0 || workflows !== null))
      this.control?.startSweep();
    this.#listLaneGroups();
    // The messages that a first group skips have waited for another one, so their history must count from now.
    if (!had_groups && this.has_filters)
      this.shared?.groups[0]?.recordEndsLater(this.messages.positionsFrom(this.#groupless_history_end));
    this.control?.purged_delays.review();
  }

  /** Converts the partition from feature level 2 to level 3. */
  upgrade(): void {
    const shared = new SharedBacklog(this.messages);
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

  /** Appends a message to the backlog of every group, except those that skip it or have purged it while it was `delayed`. */
  makeReady(ref: MessageRef, delayed?: MessageRef): void {
    const purgers = delayed && this.control?.purged_delays.take(delayed.position);
    if (purgers?.length || this.has_filters) this.#makeReadyForSome(ref, purgers);
    else {
      if (this.shared === null) this.messages.append(ref);
      else this.shared.append(ref, this.shared.groups);
      for (const { ledger } of this.groups.values()) ledger.entered.add(ref);
    }
    // A group may have aborted the message while it was delayed.
    if (this.control !== null) for (const { control } of this.groups.values()) control?.endIfAborted(ref.id);
    if (delayed !== undefined && this.has_filters) this.control?.workflows?.reviewSkipped(ref);
  }

  /** Like `makeReady`, for new messages that have the time of the current command. Requires `allows_runs`. */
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

  /** Makes some of the delayed messages that are due ready, in the order of their due times. */
  releaseDue(now: CommandContext): void {
    const { wall_ms } = now;
    const cost = 1 + ENTER_COST * (this.shared?.groups.length ?? 0);
    for (const steps = now.steps(); this.delayed.next_due_ms <= wall_ms && steps.take(cost); ) {
      const ref = this.delayed.takeDue(wall_ms);
      if (ref !== undefined) this.makeReady(movedRef(ref, this.newPosition(), wall_ms), ref);
    }
  }

  /** Discards a group's messages, and returns their number. */
  purge(group: LeaseGroup): number {
    if (!this.purges_delayed || this.delayed.table.count === 0) return group.purge();
    if (group instanceof LaneGroup && group.filter)
      return this.#purgeFilteredDelays(group, group.filter) + group.purge();
    const { table } = this.delayed;
    const purged_before = this.control?.purged_delays.of(group.entry.group_id);
    const delayed = new MessageSum()
      .merge(table.sum)
      .merge((purged_before && table.sumOf(purged_before)) ?? new MessageSum(), -1);
    group.ledger.entered.merge(delayed);
    group.ledger.settleAll(delayed, 'discarded');
    group.control?.delayEnded();
    if (this.#marks_purged_delays) this.useControl().purged_delays.addAll(this.laneGroup(group.entry.group_id));
    else {
      this.control?.startSweep();
      this.control?.purged_delays.clear();
      this.delayed.clear();
    }
    return delayed.count + group.purge();
  }

  /** Discards a delayed message for one group. It stays while another group needs it. */
  purgeDelayed(group: LaneGroup, ref: MessageRef): void {
    if (!this.#marks_purged_delays) {
      this.discardDelayed(ref);
      return;
    }
    group.ledger.entered.add(ref);
    group.ledger.settle(ref, 'discarded');
    group.control?.delayEnded(ref.id);
    this.useControl().purged_delays.add(group, ref);
    group.workflows?.review(ref.id);
    group.onSettled?.(ref.id);
  }

  /** Removes a delayed message for all groups. `is_in_history` means that the caller has added it to the table. */
  discardDelayed(ref: MessageRef, is_in_history = false): void {
    for (const group of this.groups.values()) {
      if (!group.getsDelayed(ref)) continue;
      group.ledger.entered.add(ref);
      group.ledger.settle(ref, 'discarded');
      group.control?.delayEnded(ref.id);
    }
    this.delayed.remove(ref.position);
    this.control?.purged_delays.take(ref.position);
    if (!is_in_history) this.control?.forgetIfGone(ref.id);
    this.#announceRemoval(ref.id);
  }

  /** Removes a message for all groups, also from the history. Returns false if the partition does not have it. */
  cancel(id: number): boolean {
    const [delayed] = this.delayed.table.withId(id);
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

  /**
   * Moves the end of a message's delay, or else of its wait in a group, to a time on the wall clock. Group 0 means all.
   * Returns the number of waits that it has changed.
   */
  reschedule(
    { id, due_ms, name_hash, generation }: Pick<RescheduleCommand, 'id' | 'due_ms' | 'name_hash' | 'generation'>,
    group_id: number,
    now: CommandContext,
  ): number {
    const groups = group_id === 0 ? this.groups.values() : [this.group(group_id)];
    const [delayed] = name_hash === 0 ? this.delayed.table.withId(id) : [];
    if (delayed !== undefined) {
      this.delayed.remove(delayed.position);
      const moved = movedRef(delayed, this.newPosition(), Math.max(due_ms, now.wall_ms));
      if (due_ms <= now.wall_ms) this.makeReady(moved, delayed);
      else {
        this.delayed.add(moved);
        this.control?.purged_delays.mark(moved.position, this.control.purged_delays.take(delayed.position));
      }
      return 1;
    }
    // A call without a group may be meant for one group's retry, and must not skip another group's approval.
    const spares_events = group_id === 0 && hasFeature(now.level, 'guarded_reschedule') && this.#isShared(id, now);
    let count = 0;
    for (const group of groups) {
      const { unsettled } = group;
      const delivery = unsettled.get(id);
      if (delivery?.state !== DeliveryState.BACKOFF) continue;
      const { is_postponed, is_suspended } = delivery;
      if (is_suspended)
        count += Number(rescheduleWait(group, delivery, due_ms, now, { name_hash, generation, spares_events }));
      if (is_suspended || name_hash !== 0) continue;
      if (due_ms <= now.wall_ms) unsettled.setState(delivery, DeliveryState.WAITING);
      else {
        unsettled.setState(delivery, DeliveryState.BACKOFF, now.clock_ms + due_ms - now.wall_ms);
        delivery.is_postponed = is_postponed;
      }
      count += 1;
    }
    return count;
  }

  /** Whether a reschedule could be meant for more than one group. Its caller may take a dead letter for a retry. */
  #isShared(id: number, { level }: CommandContext): boolean {
    if (!hasFeature(level, 'reschedule_of_last_group')) return this.groups.size > 1;
    const holds = (group: LeaseGroup) => isUnfinished(this, group, id) || group.dead.firstWithId(id) !== undefined;
    return [...this.groups.values()].filter(holds).length > 1;
  }

  /** Points the references of one of `tables` to a copy of their record. */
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
    if (this.returning.count > 0) yield { table: TableId.RETURNING, group_id: 0, refs: this.returning };
    if (this.waiting_sends.count > 0) yield { table: TableId.WAITING_SENDS, group_id: 0, refs: this.waiting_sends };
    if (this.control?.workflows) yield* this.control.workflows.tables();
    for (const [group_id, group] of this.groups)
      for (const [table, refs] of group.tables()) yield { table, group_id, refs };
  }

  /**
   * Writes `queue_id i32 | PartitionConfig | last position, copied_through, sent, expired, end of the history without
   * groups, copied_after: 6 x u64 | sources u32 | sources x (name, sequence u64)`, and then the messages, the delayed
   * messages, the `dedup_id`s, from level 3 on the shared backlog, and each group. From level 3 on, the durable
   * sources, the waiting sends and the schedules follow. High bits of `sources` announce the optional parts after them.
   * The last of those holds the tagged sections, which have all state from feature level 8 on.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.i32(this.queue_id).sized(encode('PartitionConfig', { queue: this.queue, index: this.index }));
    writer.reserve(52);
    writer.u64(this.#last_position).u64(this.copied_through).u64(this.sent).u64(this.expired);
    writer.u64(this.#groupless_history_end).u64(this.copied_after);
    const level_5_control = this.control?.level_5_parts ?? [];
    const ends = this.shared?.groups.some((group) => group.ends) ? this.shared.groups.map((group) => group.ends) : [];
    const level_5_bits = (level_5_control.length > 0 ? HAS_LEVEL_5_CONTROL : 0) + (ends.length > 0 ? HAS_ENDS : 0);
    const lane_groups = this.shared?.groups ?? [];
    const has_level_7_state =
      Number.isFinite(this.first_hashed_id) || lane_groups.some((group) => group.has_level_7_state);
    const sections = encodePartitionSections(this);
    writer.u32(
      this.sources.size +
        (sections.length > 0 ? HAS_SECTIONS : 0) +
        level_5_bits +
        (this.control === null ? 0 : HAS_CONTROL) +
        (this.shares === null ? 0 : HAS_SHARES) +
        (this.history_cut === null ? 0 : HAS_HISTORY_CUT) +
        (has_level_7_state ? HAS_FILTERS_OR_HOLDS : 0),
    );
    for (const [name, sequence] of this.sources) {
      writer.sized(Buffer.from(name)).reserve(8);
      writer.u64(sequence);
    }
    for (const part of [this.messages, this.delayed.table, this.dedup, this.shared, ...this.groups.values()])
      part?.encode(writer);
    if (this.has_lanes)
      for (const part of [this.durable_sources, this.waiting_sends, this.returning]) part.encode(writer);
    if (this.has_lanes) Schedules.encode(this.schedules, writer);
    this.control?.encode(writer);
    for (const part of level_5_control) part.encode(writer);
    for (const log of ends) {
      writer.reserve(4);
      writer.u32(Number(log !== null));
      log?.encode(writer);
    }
    this.shares?.encode(writer);
    if (this.history_cut !== null) {
      writer.sized(Buffer.from(this.history_cut.limit)).reserve(8);
      writer.u64(this.history_cut.ended_ms);
    }
    if (has_level_7_state) {
      writer.reserve(16);
      writer.f64(this.first_hashed_id).u64(this.unmatched);
      for (const group of lane_groups) group.encodeLevel7(writer);
    }
    if (sections.length > 0) writer.sizedParts(sections);
  }

  /** `new_number` replaces the `queue_id` of a partition that has moved. Throws LOG_CORRUPT. */
  static decode(reader: SectionReader, has_lanes: boolean, new_number?: number): Partition {
    const queue_id = reader.i32();
    const partition = new Partition(new_number ?? queue_id, decode('PartitionConfig', reader.sized()), has_lanes);
    partition.#last_position = reader.u64();
    partition.copied_through = reader.u64();
    partition.sent = reader.u64();
    partition.expired = reader.u64();
    partition.#groupless_history_end = reader.u64();
    partition.copied_after = reader.u64();
    const sources = reader.u32();
    for (let left = sources % HAS_SECTIONS; left > 0; left -= 1) {
      partition.sources.set(Buffer.from(reader.sized()).toString(), reader.u64());
    }
    const { messages, delayed, dedup, shared, groups } = partition;
    for (const part of [messages, delayed, dedup, shared, ...groups.values()]) part?.decode(reader);
    if (has_lanes)
      for (const part of [partition.durable_sources, partition.waiting_sends, partition.returning]) part.decode(reader);
    if (has_lanes) partition.schedules = Schedules.decode(reader);
    if (sources >= HAS_CONTROL) partition.useControl().decode(reader);
    if (sources & HAS_LEVEL_5_CONTROL) {
      const { earlier, purged_delays, returning_steps } = partition.useControl();
      for (const part of [earlier, purged_delays, returning_steps]) part.decode(reader);
    }
    for (const group of sources & HAS_ENDS ? (shared?.groups ?? []) : []) {
      group.ends = reader.u32() === 0 ? null : new EndLog();
      group.ends?.decode(reader);
    }
    if (sources & HAS_SHARES) partition.shares = LimitShares.decode(reader);
    if (sources & HAS_HISTORY_CUT)
      partition.history_cut = { limit: Buffer.from(reader.sized()).toString(), ended_ms: reader.u64() };
    if (sources & HAS_FILTERS_OR_HOLDS) {
      partition.first_hashed_id = reader.f64();
      partition.unmatched = reader.u64();
      for (const group of shared?.groups ?? []) group.decodeLevel7(reader);
    }
    if (sources & HAS_SECTIONS) decodePartitionSections(partition, reader.sized());
    return partition;
  }

  /** The groups that have purged a message counted it as discarded at that time. */
  #makeReadyForSome(ref: MessageRef, purgers: readonly LaneGroup[] = []): void {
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
      this.useControl().of(group).gaps.add(ref.position);
    }
    if (takers.length + purgers.length === 0) this.unmatched += 1;
  }

  /** Marks the whole run as skipped first, so that a message costs only the groups that take it. */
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

  /** Discards the delayed messages that pass a group's filter, and returns their number. */
  #purgeFilteredDelays(group: LaneGroup, filter: KindFilter): number {
    const positions = filter.findDelayed();
    const sum = new MessageSum();
    // The messages enter and leave the ledger at once, so their size and digest would cancel out.
    sum.count = positions.count;
    group.ledger.entered.merge(sum);
    group.ledger.settleAll(sum, 'discarded');
    group.control?.delayEnded();
    filter.clearDelayed();
    if (sum.count > 0) this.useControl().purged_delays.addAll(group, positions);
    return sum.count;
  }

  #newGroup(entry: GroupEntry, settings: QueueSettings): LeaseGroup {
    return this.shared === null
      ? new Level2Group(this, entry, settings)
      : new LaneGroup(this, this.shared, entry, settings);
  }

  #listLaneGroups(): void {
    if (this.shared !== null)
      this.shared.groups = [...this.groups.values()].filter((group) => group instanceof LaneGroup);
  }

  #announceRemoval(id: number): void {
    for (const { onSettled } of this.shared?.groups ?? []) onSettled?.(id);
  }
}

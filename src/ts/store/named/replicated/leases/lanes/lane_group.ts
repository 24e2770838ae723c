import { hasFeature } from '../../../../../common/queue_api/feature_levels.js';
import { assert } from '../../../../../errors.js';
import type { GroupEntry, QueueSettings } from '../../../../../protocol/messages.js';
import type { SectionReader, SectionWriter } from '../../../../shared/sections.js';
import { AbortState } from '../../workflows/aborts.js';
import { PositionSet } from '../collections/position_set.js';
import type { CommandContext } from '../command.js';
import type { GroupControl } from '../control/group_control.js';
import { type Delivery, DeliveryState } from '../delivery.js';
import { EndLog } from '../end_log.js';
import type { LeaseReply } from '../grant.js';
import { LeaseGroup, type MessageSource } from '../lease_group.js';
import type { Outcome } from '../ledger.js';
import {
  DRAINING_LEASES_MAX,
  END_PRECISION_MS,
  ENDED_LEASES_MAX,
  RECONCILED_READS_MAX,
  UNSETTLED_MAX,
} from '../limits.js';
import { type MessageRef, MessageRun, MessageSum } from '../message_ref.js';
import { type Relocatable, TableId } from '../message_table.js';
import { BULK_OUTCOMES, type Details, NO_DETAILS, Outcomes } from '../outcomes.js';
import { freeRenewal, planRenewal } from '../replays/new_keys.js';
import { freeRedriveCount } from '../replays/redrive_counts.js';
import { prepareReplayed, resetJournal } from '../replays/replayed.js';
import { StepBudget } from '../step_budget.js';
import { type Place, placeOf, Unsettled, type UnsettledListener } from '../unsettled.js';
import { Holds, WHOLE_GROUP } from './holds.js';
import type { KeyChains } from './key_chains.js';
import { KindFilter } from './kind_filter.js';
import { tenantOf } from './lane.js';
import { Scheduler, type TenantCount } from './scheduler.js';
import type { SharedBacklog } from './shared_backlog.js';

const NONE = Number.POSITIVE_INFINITY;
/** The cost in steps of scheduling a message. */
const SCHEDULE_COST = 0.25;
/** The cost in steps of finding a message by its id. */
const SEARCH_COST = 4;
/** The cost in steps of recording the end of a purged message. */
const RECORD_COST = 0.05;
/** The cost in steps of comparing a message with the filter. */
const EXAMINE_COST = 0.05;

/**
 * A lease group from feature level 3 on. Its backlog is a set of positions in the partition's message table.
 *
 * A key's first message in the backlog is offered to the scheduler. If an unsettled message has the same key, it is
 * stored as that key's successor instead, and offered once the key is free. The key's later messages are found through
 * `KeyChains` when their turn comes.
 */
export class LaneGroup extends LeaseGroup implements UnsettledListener {
  /** The positions of the backlog: the messages that wait for their first lease. */
  readonly waiting = new PositionSet();
  /** The positions of the unsettled messages: those that were leased, and are in flight or wait for a retry. */
  readonly taken = new PositionSet();
  readonly scheduler: Scheduler;
  readonly outcomes = new Outcomes();
  /** Null until a message has ended at a time that its reference does not imply. See `recordEnd`. */
  ends: EndLog | null = null;
  /**
   * Called with the id of each message that leaves the group, or with 0 after a purge. The callback is local to this
   * replica, so it must neither throw nor change the state.
   */
  onSettled: ((id: number) => void) | null = null;
  readonly #shared: SharedBacklog;
  #waiting_sum = new MessageSum();
  /** The messages of the backlog from this position on have not been scheduled yet. See `catchUp`. */
  #unscheduled_from = NONE;
  /** The unsettled messages and placeholders that are not scheduled yet. After a replay, they may also be in `waiting`. */
  readonly #unscheduled_taken = new PositionSet();

  constructor(source: MessageSource, shared: SharedBacklog, entry: GroupEntry, settings: QueueSettings) {
    super(source, entry, settings);
    this.#shared = shared;
    this.scheduler = new Scheduler(shared.lanes, settings);
    this.unsettled.listener = this;
    this.#configureFilter();
  }

  override get state_bytes(): number {
    const { waiting, taken, scheduler, outcomes } = this;
    return (
      super.state_bytes +
      waiting.bytes +
      taken.bytes +
      this.#unscheduled_taken.bytes +
      scheduler.state_bytes +
      outcomes.state_bytes +
      (this.ends?.state_bytes ?? 0) +
      (this.renewals?.state_bytes ?? 0) +
      (this.redrive_counts?.state_bytes ?? 0) +
      (this.filter?.unexamined.bytes ?? 0)
    );
  }

  get oldest_ms(): number {
    return this.#oldest()?.time_ms ?? NONE;
  }

  /** Whether some messages have yet to be scheduled. */
  get is_behind(): boolean {
    return this.#unscheduled_from !== NONE || this.#unscheduled_taken.count > 0 || this.is_examining;
  }

  /** Whether a replay has yet to compare some messages with the filter. Nothing is scheduled meanwhile. */
  get is_examining(): boolean {
    return this.filter !== null && this.filter.unexamined.count > 0;
  }

  /** Whether `encodeLevel7` has anything to write. */
  get has_level_7_state(): boolean {
    return this.filter !== null || this.scheduler.holds.count > 0;
  }

  /** Whether `strict_order` has been turned off, and `unblockKeys` has work. */
  get has_keys_to_unblock(): boolean {
    return this.blocked_keys > 0 && !this.settings.strict_order;
  }

  /** Whether the current command records when attempts begin and end. */
  get keeps_times(): boolean {
    return this.settings.keep_results && hasFeature(this.source.level, 'finished_messages');
  }

  /** The number of further leases that this partition's share of `concurrency` allows. */
  get free_slots(): number {
    if (this.settings.concurrency === 0) return NONE;
    return this.source.shareOf(this.entry.group_id) - this.unsettled.taken_slots;
  }

  /** Whether the current command records when messages end. */
  get #keeps_ends(): boolean {
    return this.settings.history_ms > 0 && hasFeature(this.source.level, 'history_from_end');
  }

  /** Whether the current command may lease or acknowledge a run at once. */
  get #allows_runs(): boolean {
    // A filter leaves few consecutive positions, and a run of one message costs more than that message alone.
    if (this.entry.kinds.length > 0) return false;
    return this.source.allows_runs && !this.settings.keep_results && !this.is_behind;
  }

  get #chains(): KeyChains {
    return (this.filter ?? this.#shared).chains;
  }

  settledBefore(): number {
    const unexamined = this.filter?.unexamined.first ?? NONE;
    return Math.min(this.waiting.first, this.taken.first, unexamined, this.source.messages.last_position + 1);
  }

  /** Whether the group has yet to settle the message at a position. */
  holds(position: number): boolean {
    return this.waiting.has(position) || this.taken.has(position) || this.#willEnter(position);
  }

  /** Whether the message at a position must stay in the table: the group holds it, or a redrive would return it there. */
  needs(position: number): boolean {
    if (this.waiting.has(position) || this.taken.has(position)) return true;
    return this.blocked_keys > 0 && this.unsettled.placeholders.has(position);
  }

  /** Whether the group `needs` a message from `first` to `last`. */
  needsAny(first: number, last: number): boolean {
    return [this.waiting, this.taken, this.unsettled.placeholders].some((set) => set.countIn(first, last) > 0);
  }

  /** Whether the message at a position is a redriven copy rather than the original. */
  isRedriven(position: number): boolean {
    return this.#shared.redriven.has(position);
  }

  /** Whether the partition's table has a redriven copy of a message, for any group. */
  hasRedrivenCopy(id: number): boolean {
    return this.#shared.first_copies.hasCopy(id);
  }

  /** Whether the backlog has this message and an earlier one with the same key. Requires `is_behind` to be false. */
  isQueuedBehind({ position, key_hash, lane }: MessageRef): boolean {
    if (!this.waiting.has(position) || this.scheduler.isEligible(lane, position)) return false;
    return this.unsettled.successorOf(key_hash) !== position;
  }

  available(has_space: boolean): number {
    return this.entry.paused || !this.#canLease(has_space) ? 0 : Math.min(this.scheduler.available, this.free_slots);
  }

  backlogFrom(position: number): Iterable<MessageRef>[] {
    return [this.refsIn(this.waiting, position)];
  }

  /** Iterates over the references at a set of positions, starting at `from`. All of them must be in the table. */
  *refsIn(positions: PositionSet, from: number): Generator<MessageRef> {
    for (const position of positions.from(from)) yield this.#shared.at(position);
  }

  *unsettledFrom(position: number): Generator<Delivery> {
    for (const { id } of this.refsIn(this.taken, position)) {
      const delivery = this.unsettled.get(id);
      if (delivery !== undefined) yield delivery;
    }
  }

  backlogWith(_id: number, shared: readonly MessageRef[]): MessageRef[] {
    return shared.filter(({ position }) => this.waiting.has(position) || this.#willEnter(position));
  }

  override configure(entry: GroupEntry, settings: QueueSettings): void {
    if (entry.resume_count !== this.entry.resume_count) this.#resume();
    super.configure(entry, settings);
    this.scheduler.configure(settings);
    this.#configureFilter();
  }

  start(at_latest: boolean): void {
    const { control } = this.source;
    if (control !== null && control.aborted.count > 0) {
      const { aborted, gaps } = control.of(this);
      for (const set of [aborted, gaps, this.outcomes.bulk.skipped]) set.addAll(control.aborted);
    }
    // With a filter, each message counts as skipped until it has passed.
    if (at_latest || this.filter !== null) this.outcomes.bulk.skipped.addAll(this.#replayable(0));
    if (!at_latest) this.rewind(0);
  }

  /** Adds the partition's newest message to the backlog. */
  enter(ref: MessageRef): void {
    this.waiting.add(ref.position);
    this.#waiting_sum.add(ref);
    if (!this.is_behind) this.#schedule(ref);
    else {
      this.#unscheduled_from = Math.min(this.#unscheduled_from, ref.position);
      // Each new message schedules two. Otherwise sends could add messages faster than ticks schedule them.
      this.catchUp(new StepBudget(2 * SCHEDULE_COST));
    }
  }

  /** Like `enter`. Requires `is_behind` to be false. */
  enterRun({ keyed, first, last, sum }: MessageRun): void {
    const { scheduler } = this;
    this.waiting.addRange(first, last);
    this.#waiting_sum.merge(sum);
    scheduler.count(0, null, 'ready', sum.count);
    let eligible_from = first;
    for (const { position, key_hash } of keyed) {
      if (!this.#queueBehindKey(position, key_hash)) continue;
      scheduler.offerRange(eligible_from, position - 1);
      eligible_from = position + 1;
    }
    scheduler.offerRange(eligible_from, last);
  }

  /** Adds stored messages to the backlog, and returns their sum. It resets the scheduler, which `catchUp` refills. */
  enterAll(positions: PositionSet): MessageSum {
    const sum = this.#shared.sumOfAdded(positions, this.waiting.addAll(positions), this.#waiting_sum);
    this.#waiting_sum.merge(sum);
    this.#shared.hold(positions);
    this.#unschedule();
    return sum;
  }

  /**
   * Schedules as many messages as `steps` allows, the unsettled ones first. The work is spread over many commands,
   * because scheduling millions of messages in one would block the replica.
   */
  catchUp(steps: StepBudget): void {
    while (this.filter?.unexamined.count && steps.take(EXAMINE_COST)) this.#examine(this.filter.unexamined.first);
    while (this.#unscheduled_taken.count > 0 && steps.take()) this.#scheduleTaken(this.#unscheduled_taken.first, steps);
    while (this.is_behind && steps.take(SCHEDULE_COST)) {
      const position = this.#unscheduled_from;
      this.#unscheduled_from = this.waiting.firstFrom(position + 1);
      if (!this.waiting.has(position)) continue;
      const ref = this.#shared.at(position);
      if (ref.key_hash !== 0 && this.filter === null) this.#shared.chains.link(position, ref.key_hash);
      if (this.settings.stable_keys) prepareReplayed(this.source, this, ref, steps);
      // A replay runs the message again, so its old outcome and result are cleared. An `open` summary is no outcome.
      // It records that this group has redriven the message, without which a later purge would not show in its status.
      if (this.outcomes.summary(ref.id)?.ending !== 'open') this.outcomes.clear(ref.id);
      if (this.control?.replayed.delete(position)) resetJournal(this.source, this, ref.id, steps);
      this.workflows?.countHistory(ref.id);
      this.source.control?.earlier.open(ref.id);
      this.#schedule(ref);
    }
  }

  /**
   * Records that a message has just ended. If it has ended promptly and in order, the time at which it became ready stands
   * for its end, so a queue whose workers keep up stores nothing.
   */
  recordEnd({ id, position, time_ms }: MessageRef): void {
    this.source.control?.ended(id);
    if (!this.#keeps_ends) return;
    const { messages, wall_ms } = this.source;
    const [is_exact, is_redriven] = [this.settings.keep_results, this.isRedriven(position)];
    if (!is_exact && !is_redriven && this.#endsPromptly(time_ms) && this.#endsInOrder(position)) return;
    this.ends ??= new EndLog();
    const ended_ms = is_exact ? wall_ms : roundedEnd(wall_ms);
    this.ends.add(position, ended_ms);
    // A status and a list use the first reference of a message, so that one has to stay too.
    const first = is_redriven ? messages.firstWithId(id, position) : undefined;
    if (first !== undefined) this.ends.add(first.position, ended_ms);
  }

  /** Lets `recordPurged` record the ends of any number of messages, except those that the group then holds. */
  recordEndsLater(positions: PositionSet): void {
    if (!this.#keeps_ends || positions.count === 0) return;
    this.ends ??= new EndLog();
    this.ends.unrecorded.addAll(positions);
  }

  /** Records the ends of as many purged messages as `steps` allows. */
  recordPurged(steps: StepBudget): void {
    const unrecorded = this.ends?.unrecorded;
    while (unrecorded?.count && steps.take(this.isRedriven(unrecorded.first) ? SEARCH_COST : RECORD_COST)) {
      const position = unrecorded.first;
      unrecorded.delete(position);
      if (!this.holds(position)) this.recordEnd(this.#shared.at(position));
    }
  }

  fill(reply: LeaseReply, now: CommandContext, has_space: boolean): void {
    const { scheduler, unsettled } = this;
    this.catchUp(now.steps());
    scheduler.advance(now.clock_ms);
    const search = reply.children_from === 0 ? null : { from: reply.children_from, steps: now.steps() };
    const may_have_runs = search === null && has_space && this.#allows_runs && !reply.joins_suspects;
    const skipped: MessageRef[] = [];
    for (let last: MessageRef | undefined; !reply.is_full && this.#canLease(has_space); ) {
      const out_of_turn = search ? this.nextChild(search) : this.#follower(reply, last);
      const ref = search ? out_of_turn : (out_of_turn ?? this.#next());
      if (ref === undefined) break;
      last = undefined;
      if (may_have_runs && out_of_turn === undefined && ref.lane === 0 && this.#leaseRun(reply, ref)) continue;
      const is_new = this.waiting.has(ref.position);
      const earlier = unsettled.get(ref.id);
      if (is_new && earlier !== undefined) {
        // The message was both redriven and replayed, and its other copy has yet to be settled.
        this.discard(ref, 'superseded');
        continue;
      }
      if (this.workflows?.holdsBack(this, ref.id)) {
        const held = earlier ?? unsettled.add(ref, DeliveryState.IN_FLIGHT, reply.deadline_ms);
        if (is_new) this.#leaveBacklog(ref);
        unsettled.suspendUntil(held, NONE);
        if (!now.steps().take(SEARCH_COST)) break;
        continue;
      }
      if (reply.skips(ref, earlier)) {
        if (!now.steps().take(SCHEDULE_COST)) break;
        if (scheduler.withdraw(ref.lane, ref.position)) skipped.push(ref);
        continue;
      }
      if (!reply.admits(ref, earlier?.expiries ?? 0)) break;
      const delivery = earlier ?? unsettled.add(ref, DeliveryState.IN_FLIGHT, reply.deadline_ms);
      if (is_new) this.#leaveBacklog(ref);
      reply.add(delivery, ref);
      scheduler.serve(ref.lane);
      this.source.control?.unique.leased(ref.id);
      this.#timedControl()?.started(ref.id);
      last = ref;
    }
    for (const { lane, position } of skipped) scheduler.offer(lane, position, false);
  }

  /**
   * Finds a child that can get its first lease, wherever it is in the backlog. `search.from` is the id at which the
   * search continues, and returns to 1 after the last child.
   */
  nextChild(search: { from: number; readonly steps: StepBudget }): MessageRef | undefined {
    for (const { key: id, group_id } of this.workflows?.children.unfinished.range(search.from) ?? []) {
      search.from = id;
      const is_new = group_id === this.entry.group_id && this.unsettled.get(id) === undefined;
      if (!search.steps.take(is_new ? SEARCH_COST : SCHEDULE_COST)) return undefined;
      const ref = is_new ? this.source.messages.firstWithId(id) : undefined;
      if (ref && this.scheduler.isEligible(ref.lane, ref.position) && this.scheduler.hasQuota(ref.lane)) return ref;
    }
    search.from = 1;
    return undefined;
  }

  /** The messages that a replay from a position adds to the backlog, if they pass the filter. */
  replayedFrom(position: number, only_skipped: boolean): PositionSet {
    const positions = this.#replayable(position).deleteAll(this.waiting);
    if (only_skipped) positions.deleteAll(new PositionSet().addAll(positions).deleteAll(this.outcomes.bulk.skipped));
    return positions;
  }

  /** A group with a filter adds nothing at once, and leaves that to `catchUp`. */
  rewind(position: number, only_skipped = false, renewal = 0): number {
    const replayed = this.replayedFrom(position, only_skipped);
    // New keys are also for the messages that are in the backlog already, as after a replay that lacked the option.
    const restarted = renewal === 0 || only_skipped ? replayed : this.#replayable(position);
    if (restarted.count === 0) return 0;
    planRenewal(this, restarted, renewal);
    // Finished messages may lie between the skipped ones and the backlog, so the group needs its own chains.
    if (only_skipped) this.filter ??= new KindFilter(this.source, this);
    if (this.workflows !== null) this.source.control?.of(this).replayed.addAll(restarted);
    if (this.filter !== null) {
      this.filter.unexamined.addAll(replayed);
      this.#unschedule();
      return 0;
    }
    for (const outcome of BULK_OUTCOMES) this.outcomes.bulk[outcome].deleteAll(replayed);
    this.ledger.entered.merge(this.enterAll(replayed));
    return replayed.count;
  }

  purge(): number {
    const count = this.ledger.open_count;
    this.#endAllLeases();
    this.ledger.settleAll(this.#waiting_sum.merge(this.unsettled.sum), 'discarded');
    const purged = this.dropAll();
    this.recordEndsLater(purged);
    this.outcomes.bulk.purged.addAll(purged.deleteAll(this.#duplicates()));
    if (this.workflows !== null) this.source.control?.startSweep();
    this.onSettled?.(0);
    return count;
  }

  /** Forgets the backlog and the unsettled messages, and returns their positions. */
  dropAll(): PositionSet {
    const positions = new PositionSet().addAll(this.waiting).addAll(this.taken);
    this.#shared.drop(positions);
    this.#shared.drop(this.unsettled.placeholders);
    for (const part of [this.waiting, this.taken, this.#unscheduled_taken, this.scheduler]) part.clear();
    this.filter?.unexamined.clear();
    this.filter?.clearChains();
    this.#waiting_sum = new MessageSum();
    this.#unscheduled_from = NONE;
    this.unsettled = new Unsettled();
    this.unsettled.listener = this;
    return positions;
  }

  expire(through_ms: number, steps: StepBudget): number {
    for (let count = 0; ; count += 1) {
      const ref = this.#oldest();
      if (ref === undefined || ref.time_ms > through_ms || !steps.take()) return count;
      this.discard(ref, 'expired');
    }
  }

  /** Removes a waiting or unsettled message. The backlog must have no earlier message with the same key. */
  discard(ref: MessageRef, outcome: Outcome): void {
    const delivery = this.taken.has(ref.position) ? this.unsettled.get(ref.id) : undefined;
    if (delivery !== undefined) {
      this.#keepAttempts(delivery);
      this.settle(delivery, outcome);
    }
    if (this.waiting.has(ref.position)) {
      this.#leaveBacklog(ref);
      this.ledger.settle(ref, outcome);
      this.#finish(ref, outcome, NO_DETAILS);
    }
    // A message that was both redriven and replayed has a second copy, which must not start after an abort.
    if (delivery !== undefined && this.hasRedrivenCopy(ref.id)) this.control?.endIfAborted(ref.id);
  }

  /** Removes a message that was aborted or replaced. The caller records its outcome. */
  withdrawFrom(ref: MessageRef): void {
    this.discard(ref, 'discarded');
    this.outcomes.clearBulk(ref.position);
  }

  /** If the dead letter blocks its key, a redrive returns it to its old place, and a drop frees the key. */
  override removeDeadLetter(dead: MessageRef, redrive: boolean, wall_ms: number): void {
    const placeholder = this.placeholderOf(dead);
    if (placeholder === undefined || !redrive) {
      if (placeholder !== undefined) this.unblockKey(placeholder);
      super.removeDeadLetter(dead, redrive, wall_ms);
      return;
    }
    for (const table of [this.dead, this.reasons]) table.remove(dead.position);
    const ref = { ...this.#shared.at(placeholder.position), attempts: 0 };
    this.ledger.entered.add(ref);
    this.#reopen(ref, () => this.unsettled.fillPlaceholder(placeholder, ref));
  }

  /** Removes a placeholder. Its dead letter becomes an ordinary one. */
  unblockKey(placeholder: Delivery): void {
    const { position } = placeholder;
    this.#unscheduled_taken.delete(position);
    this.unsettled.removePlaceholder(placeholder);
    this.#shared.release(this.#shared.at(position));
  }

  /** After `strict_order` has been turned off: unblocks as many keys as `steps` allows. */
  unblockKeys(steps: StepBudget): void {
    while (this.has_keys_to_unblock && steps.take()) {
      const placeholder = this.unsettled.placeholder(this.#shared.at(this.unsettled.placeholders.first).id);
      assert(placeholder !== undefined, 'a listed placeholder exists');
      this.unblockKey(placeholder);
    }
  }

  override revive(delivery: Delivery, now: CommandContext): void {
    const { state, previous, lane } = delivery;
    if (this.#unscheduled_taken.count > 0) return;
    // This worker lets leases expire on purpose, as a backoff. Its expiries must not mark the message as poison.
    if (state === DeliveryState.IN_FLIGHT) delivery.expiries = 0;
    if (state !== DeliveryState.WAITING || (previous !== null && previous.state !== DeliveryState.IN_FLIGHT)) return;
    const tenant = this.scheduler.tenantOf(lane);
    if (tenant === undefined || this.scheduler.isSaturated(tenant) || this.free_slots <= 0) return;
    // When an earlier lease of the same key expired, this message was taken back and its attempt was refunded.
    if (previous !== null || delivery.expiries === 0) delivery.attempts += 1;
    delivery.expiries = 0;
    delivery.first_received_ms ||= now.wall_ms;
    this.unsettled.setState(delivery, DeliveryState.IN_FLIGHT, now.clock_ms);
  }

  override startHold(scope: string, { id, lane }: Delivery, until_ms: number): void {
    this.scheduler.startHold(scope === 'tenant' ? tenantOf(lane) : WHOLE_GROUP, until_ms, id);
  }

  override failed({ ref }: Delivery, wall_ms: number, error: Details): void {
    this.outcomes.fail(ref, wall_ms, error);
  }

  override settle(delivery: Delivery, outcome: Outcome, result = NO_DETAILS): MessageRef {
    const ref = super.settle(delivery, outcome);
    this.#finish(ref, outcome, result);
    return ref;
  }

  override acknowledgeRun(ids: readonly number[], leases: readonly number[], from: number): number {
    // A group that uses only other lanes need not look for runs.
    if (!this.#allows_runs || !this.scheduler.tenantOf(0)?.in_flight) return 0;
    const run = this.unsettled.removeRun(ids, leases, from);
    const { count } = run.sum;
    if (count === 0) return 0;
    for (let index = from; index < from + count; index += 1) this.leases.acknowledge(leases[index] ?? 0);
    this.taken.deleteRange(run.first, run.last);
    this.scheduler.count(0, 'in_flight', null, count);
    this.ledger.settleAll(run.sum, 'acknowledged');
    this.#finishRun(run);
    return count;
  }

  /** Forgets what happened to a message that has left the table. Returns the log space that this frees. */
  forget({ position, id }: MessageRef, is_redriven: boolean): number {
    const { outcomes } = this;
    outcomes.clearBulk(position);
    this.ends?.forget(position);
    this.filter?.unexamined.delete(position);
    this.renewals?.removed(position);
    freeRenewal(this.source, this, id);
    freeRedriveCount(this.source, this, id);
    if (!outcomes.has_rows || this.unsettled.get(id) !== undefined) return 0;
    // While the table still has the original message, its status must show how the redriven copy ended.
    if (is_redriven && this.source.messages.firstWithId(id, position) !== undefined) return 0;
    const other = outcomes.summary(id)?.position ?? position;
    return other !== position && this.source.messages.has(other) ? 0 : outcomes.forget(id);
  }

  moved(delivery: Delivery, from: Place | null, to: Place | null): void {
    const { lane, position } = delivery;
    if (from === null) this.taken.add(position);
    else if (to === null) this.taken.delete(position);
    if (this.#unscheduled_taken.count > 0 && this.#unscheduled_taken.has(position)) {
      if (to === null && delivery.state !== DeliveryState.PLACEHOLDER) this.#unscheduled_taken.delete(position);
      return;
    }
    if (from === 'ready') this.scheduler.withdraw(lane, position);
    this.scheduler.count(lane, countOf(from), countOf(to));
    if (to === 'ready') this.scheduler.offer(lane, position, false);
  }

  unblocked(position: number): void {
    // After a replay, `catchUp` offers the positions from `#unscheduled_from` on, so they must not be offered here.
    if (position < this.#unscheduled_from && this.waiting.has(position))
      this.scheduler.offer(this.#shared.at(position).lane, position, false);
  }

  /** Leaves out the unsettled messages, because the partition's table already refers to their records. */
  override *tables(): Generator<[table: number, refs: Relocatable]> {
    yield* super.tables();
    yield* this.outcomes.tables();
    if (this.control !== null) yield [TableId.ABORTS, this.control.aborts.refs];
  }

  /** Writes `unscheduled_from f64`, the scheduler, and the parts that `#parts` lists. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.f64(this.#unscheduled_from);
    this.scheduler.encode(writer);
    for (const part of this.#parts()) part.encode(writer);
  }

  decode(reader: SectionReader): void {
    this.#unscheduled_from = reader.f64();
    // A snapshot has no lane cursors. The scheduler searches the shared lane lists again, up to the last position.
    this.scheduler.decode(reader, this.source.messages.last_position);
    for (const part of this.#parts()) part.decode(reader);
  }

  /** Writes the holds, and `0 u32` or `1 u32 | unexamined positions`. */
  encodeLevel7(writer: SectionWriter): void {
    this.scheduler.holds.encode(writer);
    writer.reserve(4);
    writer.u32(Number(this.filter !== null));
    this.filter?.unexamined.encode(writer);
  }

  /** Completes a group that `decode` has filled. Throws LOG_CORRUPT. */
  decodeLevel7(reader: SectionReader): void {
    for (const hold of Holds.read(reader)) this.scheduler.startHold(...hold);
    if (reader.u32() === 0) return;
    this.filter ??= new KindFilter(this.source, this);
    this.filter.unexamined.decode(reader);
    if (this.#shared.chains.key_count === 0) return;
    for (const { position, key_hash } of this.refsIn(this.waiting, 0)) {
      if (position >= this.#unscheduled_from) return;
      if (key_hash !== 0) this.filter.chains.link(position, key_hash);
    }
  }

  protected redrive(ref: MessageRef): void {
    this.#reopen(ref, () => {
      this.#shared.redriven.add(ref.position);
      this.#shared.append(ref, [this]);
      this.#shared.first_copies.added(ref);
    });
  }

  protected withdraw(ref: MessageRef): void {
    if (this.#willEnter(ref.position)) this.#examine(ref.position);
    this.#leaveBacklog(ref);
  }

  protected backlogSum(): MessageSum {
    return this.source.messages.sumOf(this.waiting, RECONCILED_READS_MAX) ?? this.#waiting_sum;
  }

  #parts(): { encode(writer: SectionWriter): void; decode(reader: SectionReader): void }[] {
    const { ledger, leases, waiting, taken, unsettled, dead, reasons, outcomes } = this;
    return [
      ledger,
      leases,
      this.#waiting_sum,
      waiting,
      taken,
      this.#unscheduled_taken,
      unsettled,
      dead,
      reasons,
      outcomes,
    ];
  }

  /** Ends the holds together with their postponements, behind which the keys of those messages would still wait. */
  #resume(): void {
    for (const id of this.scheduler.holds.postponedIds()) {
      const delivery = this.unsettled.get(id);
      if (delivery?.is_postponed) this.unsettled.setState(delivery, DeliveryState.WAITING);
    }
    this.scheduler.endHolds();
  }

  #configureFilter(): void {
    if (this.filter === null && this.entry.kinds.length > 0) {
      this.filter = new KindFilter(this.source, this);
      // Scheduling the backlog again builds the filter's chains.
      this.#unschedule();
    }
    if (this.filter?.configure(this.entry.kinds)) this.control?.filterChanged();
  }

  /** Resets the scheduler, which `catchUp` refills. */
  #unschedule(): void {
    this.scheduler.clear();
    this.filter?.clearChains();
    this.#unscheduled_from = this.waiting.first;
    this.#unscheduled_taken.addAll(this.taken).addAll(this.unsettled.placeholders);
  }

  /** Whether a replay has yet to examine the message at a position, and will then add it to the backlog. */
  #willEnter(position: number): boolean {
    if (!this.filter?.unexamined.has(position)) return false;
    // An unsettled message starts again whatever its kind, or it would overtake the replayed ones of its key.
    if (!this.taken.has(position) && !this.filter.accepts(this.#shared.at(position))) return false;
    const { control } = this.source;
    if (control === null) return true;
    // An abort for all groups leaves no mark in a group that has skipped the message.
    if (control.aborted.has(position) && this.outcomes.bulk.skipped.has(position)) return false;
    return !control.replaced.has(position) && !this.control?.aborted.has(position);
  }

  /** Adds a replayed message to the backlog if it passes the filter. Any other message keeps its outcome. */
  #examine(position: number): void {
    const enters = this.#willEnter(position);
    this.filter?.unexamined.delete(position);
    if (!enters) {
      this.control?.replayed.delete(position);
      return;
    }
    const ref = this.#shared.at(position);
    this.outcomes.clearBulk(position);
    this.waiting.add(position);
    this.#waiting_sum.add(ref);
    this.ledger.entered.add(ref);
    this.#shared.holdOne(ref);
    this.#unscheduled_from = Math.min(this.#unscheduled_from, position);
  }

  /** Marks a redriven message as unfinished again. `enter` adds it to the waiting messages. */
  #reopen(ref: MessageRef, enter: () => void): void {
    this.#clearBulkOfOriginal(ref);
    const keeps_abort = hasFeature(this.source.level, 'lasting_aborts');
    // The journal has the error of a caught abort, so the handler will run its clean-up again.
    const is_caught = this.workflows?.aborts.stateOf(this, ref.id) === AbortState.caught;
    if (!keeps_abort && !is_caught && this.unsettled.get(ref.id) === undefined) this.control?.dropAbort(ref.id);
    this.outcomes.summarize(ref, 'open', NO_DETAILS);
    this.workflows?.redriven(this, ref.id);
    enter();
    this.source.control?.redriven(ref);
    this.workflows?.countHistory(ref.id);
    if (keeps_abort) this.control?.resumeAbort(ref.id);
  }

  #canLease(has_space: boolean): boolean {
    const { in_flight, retry_count } = this.unsettled;
    if (this.free_slots <= 0 || this.is_examining) return false;
    // Wait for `catchUp`: an unscheduled message may have a higher priority, or belong to the tenant that is next.
    if (this.#unscheduled_taken.count > 0 || (this.is_behind && this.source.messages.lane_count > 0)) return false;
    return has_space ? in_flight.size < UNSETTLED_MAX : in_flight.size + retry_count < DRAINING_LEASES_MAX;
  }

  /** Leases the run of the backlog that begins with the scheduler's next message. Returns false if there is none. */
  #leaseRun(reply: LeaseReply, head: MessageRef): boolean {
    const { scheduler, unsettled, waiting } = this;
    const first = head.position;
    const room = Math.min(reply.room, this.free_slots, UNSETTLED_MAX - unsettled.in_flight.size);
    const end = first + waiting.runLength(first, scheduler.runLength(first, room));
    if (end === first) return false;
    const run = new MessageRun();
    for (let position = first, last_id = 0; position < end; position += 1) {
      const ref = position === first ? head : this.#shared.at(position);
      // A message may have a second copy, which must not be leased beside the first. Ascending ids are all different.
      if (ref.id <= last_id || unsettled.has(ref.id) || !reply.admitsAfter(run, ref)) break;
      run.add(ref);
      last_id = ref.id;
    }
    if (run.refs.length === 0) return false;
    reply.addRun(run);
    for (const { position, key_hash } of run.keyed) this.#advanceKey(position, key_hash);
    waiting.deleteRange(first, run.last);
    this.#waiting_sum.merge(run.sum, -1);
    this.taken.addRange(first, run.last);
    scheduler.serveRange(first, run.last);
    return true;
  }

  /** Returns `control`, and creates it if the group keeps times. */
  #timedControl(): GroupControl | null {
    return this.keeps_times ? this.source.useControl().of(this) : this.control;
  }

  #oldest(): MessageRef | undefined {
    const position = Math.min(this.waiting.first, this.taken.first);
    return position === NONE ? undefined : this.#shared.at(position);
  }

  #next(): MessageRef | undefined {
    const lane = this.scheduler.next;
    return lane === undefined ? undefined : this.#shared.at(lane.head);
  }

  /** The next message with the same key as `last`, if the same reply may include it. */
  #follower(reply: LeaseReply, last: MessageRef | undefined): MessageRef | undefined {
    if (last === undefined || last.key_hash === 0 || !reply.wantsMoreOf(last.key_hash)) return undefined;
    const next = this.unsettled.get(last.id)?.next ?? null;
    if (next !== null && !reply.mayFollow(next)) return undefined;
    const position = next?.position ?? this.unsettled.successorOf(last.key_hash);
    const ref = position === 0 ? undefined : this.#shared.at(position);
    return ref !== undefined && this.scheduler.allows(ref.lane) ? ref : undefined;
  }

  /** The positions from `first` on that a replay or a new group delivers. */
  #replayable(first: number): PositionSet {
    const positions = this.source.messages.positionsFrom(first).deleteAll(this.#duplicates());
    for (const ended of [this.source.control?.replaced, this.control?.aborted]) if (ended) positions.deleteAll(ended);
    return positions;
  }

  /** The redriven references that no replay delivers. From feature level 4, the first one replaces a lost original. */
  #duplicates(): PositionSet {
    const { redriven, first_copies } = this.#shared;
    if (!hasFeature(this.source.level, 'replay_of_redriven')) return redriven;
    return new PositionSet().addAll(redriven).deleteAll(first_copies.positions);
  }

  /** Whether `#duplicates` has a position. */
  #isDuplicate(position: number): boolean {
    if (!this.isRedriven(position)) return false;
    return !hasFeature(this.source.level, 'replay_of_redriven') || !this.#shared.first_copies.positions.has(position);
  }

  /**
   * Schedules an unsettled message. If a replay has put it back into the backlog, this ends its lease instead. Such a
   * replay also replaces a dead letter that blocks its key.
   */
  #scheduleTaken(position: number, steps: StepBudget): void {
    const ref = this.#shared.at(position);
    const delivery = this.unsettled.get(ref.id) ?? this.unsettled.placeholder(ref.id);
    assert(delivery !== undefined, 'a taken message is unsettled');
    if (ref.key_hash !== 0) this.unsettled.setSuccessor(ref.key_hash, 0);
    const is_redriven = this.isRedriven(position);
    if (is_redriven) steps.take(SEARCH_COST);
    const originals = is_redriven
      ? this.source.messages.withId(ref.id).filter((each) => !this.#isDuplicate(each.position))
      : [ref];
    const is_replayed = originals.some((each) => this.waiting.has(each.position));
    if (delivery.state === DeliveryState.PLACEHOLDER) {
      this.#unscheduled_taken.delete(position);
      const dead = this.dead.get(delivery.dead_position);
      if (is_replayed && dead !== undefined) this.removeDeadLetter(dead, false, 0);
    } else if (is_replayed) {
      this.settle(delivery, 'superseded');
      this.control?.endIfAborted(ref.id);
      resetJournal(this.source, this, ref.id, steps);
    } else {
      this.#unscheduled_taken.delete(position);
      const place = delivery.is_slot_freed ? 'backoff' : placeOf(delivery.state, delivery.previous !== null);
      this.moved(delivery, null, place);
    }
  }

  /** Counts a backlog message, and offers it unless its key is blocked. Call this in ascending order of position. */
  #schedule({ position, key_hash, lane }: MessageRef): void {
    this.scheduler.count(lane, null, 'ready');
    const is_blocked = key_hash !== 0 && this.#queueBehindKey(position, key_hash);
    if (!is_blocked) this.scheduler.offer(lane, position, true);
  }

  /** Lets a backlog message wait for the earlier messages of its key. Returns false if there are none. */
  #queueBehindKey(position: number, key_hash: number): boolean {
    this.filter?.chains.link(position, key_hash);
    return this.#waitsBehind(position) || this.unsettled.setSuccessor(key_hash, position);
  }

  /** Whether the backlog has an earlier message of the same key. A key leaves in order, so one neighbour decides. */
  #waitsBehind(position: number): boolean {
    const chains = this.#chains;
    let previous = chains.previous(position);
    // All groups share the chain, so skip the messages that were redriven for others, ended here out of turn, or replaced.
    while (previous !== 0 && !this.waiting.has(previous) && this.#isGap(previous)) previous = chains.previous(previous);
    return previous !== 0 && this.waiting.has(previous);
  }

  #isGap(position: number): boolean {
    return (
      this.isRedriven(position) ||
      Boolean(this.control?.gaps.has(position) || this.source.control?.replaced.has(position))
    );
  }

  /** Removes a message from the backlog. If it was the first of its key there, the next one takes its place. */
  #leaveBacklog(ref: MessageRef): void {
    const { position, key_hash, lane } = ref;
    assert(this.waiting.delete(position), 'the message is in the backlog');
    this.#waiting_sum.add(ref, -1);
    if (position >= this.#unscheduled_from) return;
    const was_eligible = this.scheduler.withdraw(lane, position);
    this.scheduler.count(lane, 'ready', null);
    if (key_hash === 0) return;
    if (was_eligible || this.unsettled.successorOf(key_hash) === position) this.#advanceKey(position, key_hash);
    else this.filter?.chains.unlink(position, key_hash);
  }

  /** Makes the next message after `position` the first of its key in the backlog. */
  #advanceKey(position: number, key_hash: number): void {
    const chains = this.#chains;
    let next = chains.next(position);
    while (next !== 0 && !this.waiting.has(next)) next = chains.next(next);
    this.filter?.chains.unlink(position, key_hash);
    if (next >= this.#unscheduled_from) next = 0;
    if (!this.unsettled.setSuccessor(key_hash, next) && next !== 0) this.unblocked(next);
  }

  /** Before a purge: ends all leases, and saves the attempt counts of the messages in flight. */
  #endAllLeases(): void {
    const { unsettled, leases } = this;
    // The summaries are ordered by id, and appending one is much cheaper than inserting it.
    const ids = new Float64Array(unsettled.in_flight.size);
    let at = 0;
    for (const { id } of unsettled.in_flight.values()) ids[at++] = id;
    for (const id of ids.sort()) {
      const delivery = unsettled.get(id);
      if (delivery !== undefined) this.#keepAttempts(delivery);
    }
    // Recording this many ended leases would evict every older record, so forget them all at once.
    // Messages in backoff have no lease, and do not count.
    if (unsettled.count - unsettled.delayed_count > ENDED_LEASES_MAX) leases.forgetAll();
    else for (const delivery of unsettled.leased()) this.endLease(delivery);
  }

  /**
   * Saves the attempt count of an in-flight message that is about to be discarded. Its status would otherwise miss the
   * current attempt, because a bulk outcome is a single bit and that attempt has recorded no error.
   */
  #keepAttempts(delivery: Delivery): void {
    if (delivery.state === DeliveryState.IN_FLIGHT) this.outcomes.summarize(delivery.ref, 'open', NO_DETAILS);
  }

  /** A status prefers the original's bulk outcome, which would hide what happens to a redriven copy. */
  #clearBulkOfOriginal(ref: MessageRef): void {
    const has_bulk = BULK_OUTCOMES.some((outcome) => this.outcomes.bulk[outcome].count > 0);
    const original = has_bulk ? this.source.messages.firstWithId(ref.id) : undefined;
    if (original !== undefined) this.outcomes.clearBulk(original.position);
  }

  /** Whether a message that ends now became ready so recently that this time can stand for its end. */
  #endsPromptly(ready_ms: number): boolean {
    return this.source.wall_ms - ready_ms <= END_PRECISION_MS && ready_ms > (this.ends?.newest_ms ?? 0);
  }

  #endsInOrder(position: number): boolean {
    return position < this.waiting.first && position < this.taken.first;
  }

  /** Like `#finish`, for acks without results. */
  #finishRun(run: MessageRun): void {
    const { refs, first, last } = run;
    const { wall_ms } = this.source;
    // Once one end is recorded, so are all later ones, unless a reset of the time has left messages in the future.
    if (this.#shared.redriven.countIn(first, last) > 0 || refs.some(({ time_ms }) => time_ms > wall_ms)) {
      for (const ref of refs) this.#finish(ref, 'acknowledged', NO_DETAILS);
      return;
    }
    this.#shared.releaseRun(run, this);
    const late = this.#endsInOrder(first) ? refs.find(({ time_ms }) => !this.#endsPromptly(time_ms)) : refs[0];
    if (late !== undefined && this.#keeps_ends) {
      this.ends ??= new EndLog();
      this.ends.addRange(late.position, last, roundedEnd(wall_ms));
    }
    for (const ref of refs) {
      this.outcomes.acknowledge(ref, NO_DETAILS, false);
      this.onSettled?.(ref.id);
    }
  }

  /** Records how a message has left the group. */
  #finish(ref: MessageRef, outcome: Outcome, result: Details): void {
    const { outcomes } = this;
    const is_redriven = this.isRedriven(ref.position);
    this.#shared.release(ref);
    if (outcome === 'superseded') return;
    // A workflow's own reference has the time at which it last woke, but the history goes by that of the table.
    this.recordEnd(this.workflows === null ? ref : this.#shared.at(ref.position));
    if (outcome === 'acknowledged') this.control?.dropAbort(ref.id);
    if (outcome === 'acknowledged' || outcome === 'dead_lettered') {
      this.#timedControl()?.finished(ref.id);
      if (is_redriven && hasFeature(this.source.level, 'replay_of_redriven')) this.#clearBulkOfOriginal(ref);
    }
    if (outcome === 'acknowledged') outcomes.acknowledge(ref, result, is_redriven);
    else if (outcome === 'dead_lettered') outcomes.summarize(ref, outcome, NO_DETAILS);
    else if (!this.#isDuplicate(ref.position))
      outcomes.bulk[outcome === 'expired' ? 'expired' : 'purged'].add(ref.position);
    else if (outcome === 'expired') outcomes.summarize(ref, outcome, NO_DETAILS);
    this.workflows?.ended(this, ref.id, outcome === 'discarded' ? 'purged' : outcome, result);
    this.onSettled?.(ref.id);
  }
}

function roundedEnd(wall_ms: number): number {
  return Math.ceil(wall_ms / END_PRECISION_MS) * END_PRECISION_MS;
}

function countOf(place: Place | null): TenantCount | null {
  return place === 'blocked' ? 'ready' : place;
}

/**
 * Records how and when each message has left a lease group, for its status and for the queue's history.
 *
 * Normally a message is acknowledged without a result, promptly and in order, and then nothing is stored. Any other
 * outcome goes into the group's `Outcomes`, and any other time into its `EndLog`. Both keep their records until the
 * message leaves the partition's table.
 */

import type { SectionReader } from '../../shared/sections.js';
import type { PositionSet } from '../collections/position_set.js';
import type { LeaseGroup, MessageSource } from '../lease_group.js';
import { END_PRECISION_MS, ENDED_LEASES_MAX } from '../limits.js';
import { SEARCH_COST, type StepBudget } from '../step_budget.js';
import { hasFeature } from '../stored_levels.js';
import { type Delivery, DeliveryState } from '../tables/delivery.js';
import { EndLog } from '../tables/end_log.js';
import type { Outcome } from '../tables/ledger.js';
import type { MessageRef, MessageRun } from '../tables/message_ref.js';
import { BULK_OUTCOMES, type Details, NO_DETAILS } from '../tables/outcomes.js';
import type { LaneGroup } from './lane_group.js';
import { passPurgeToOriginal } from './purged.js';
import type { SharedBacklog } from './shared_backlog.js';

/** The cost in steps of recording the end of a purged message. */
const RECORD_COST = 0.05;

/** What the endings use of their group. */
type Group = LeaseGroup &
  Pick<LaneGroup, 'in_backlog' | 'taken' | 'outcomes' | 'last_purge' | 'hasYetToSettle' | 'timedSparse' | 'onSettled'>;

/** The outcomes and the times with which the messages of one group have ended. */
export class Endings {
  #log: EndLog | null = null;
  readonly #source: MessageSource;
  readonly #group: Group;
  readonly #shared: SharedBacklog;

  constructor(source: MessageSource, group: Group, shared: SharedBacklog) {
    this.#source = source;
    this.#group = group;
    this.#shared = shared;
  }

  /** Null until a message has ended at a time that its reference does not imply. See `recordTime`. */
  get log(): EndLog | null {
    return this.#log;
  }

  /** Whether the current command records when messages end. */
  get #keeps_log(): boolean {
    return this.#group.settings.history_ms > 0 && hasFeature(this.#source.level, 'history_from_end');
  }

  /** Records how a message has ended. The caller has already removed it from the backlog or the unsettled messages. */
  finish(ref: MessageRef, outcome: Outcome, result: Details): void {
    const group = this.#group;
    const shared = this.#shared;
    const { outcomes } = group;
    const is_redriven = shared.redriven.has(ref.position);
    shared.markFinished(ref);
    // Another delivery of the same message takes the place of a superseded one, and will have the outcome.
    if (outcome === 'superseded') return;
    // A suspended message's own reference has the time at which it last woke, but the history goes by that of the table.
    this.recordTime(this.#source.sparse?.keeps_progress ? shared.at(ref.position) : ref);
    if (outcome === 'acknowledged') group.aborts?.drop(ref.id);
    if (outcome === 'acknowledged' || outcome === 'dead_lettered') {
      group.timedSparse()?.finished(ref.id);
      if (is_redriven && hasFeature(this.#source.level, 'replay_of_redriven')) this.clearBulkOfOriginal(ref);
    }
    if (outcome === 'acknowledged') outcomes.acknowledge(ref, result, is_redriven);
    else if (outcome === 'dead_lettered') outcomes.summarize(ref, outcome, NO_DETAILS);
    else if (!shared.isDuplicate(ref.position, this.#source.level))
      outcomes.bulk[outcome === 'expired' ? 'expired' : 'purged'].add(ref.position);
    else if (outcome === 'expired') outcomes.summarize(ref, outcome, NO_DETAILS);
    const ending = outcome === 'discarded' ? 'purged' : outcome;
    for (const feature of group.features.hooks) feature.ended?.(group, ref.id, ending, result);
    group.onSettled?.(ref.id);
  }

  /** Like `finish`, for a run of acks without stored results. */
  finishRun(run: MessageRun, result: Details): void {
    const group = this.#group;
    const { refs, first, last } = run;
    const { wall_ms } = this.#source;
    // Once one end is recorded, so are all later ones, unless a reset of the time has left messages in the future.
    if (this.#shared.redriven.countIn(first, last) > 0 || refs.some(({ time_ms }) => time_ms > wall_ms)) {
      for (const ref of refs) this.finish(ref, 'acknowledged', result);
      return;
    }
    this.#shared.markRunFinished(run, group);
    const late = this.#endsInOrder(first) ? refs.find(({ time_ms }) => !this.#endsPromptly(time_ms)) : refs[0];
    if (late !== undefined && this.#keeps_log) {
      this.#log ??= new EndLog();
      this.#log.addRange(late.position, last, roundedEnd(wall_ms));
    }
    for (const ref of refs) {
      group.outcomes.acknowledge(ref, result, false);
      group.onSettled?.(ref.id);
    }
  }

  /** Like `finish`, for all messages of a purge. It changes `positions`. */
  finishPurged(positions: PositionSet): void {
    const group = this.#group;
    this.recordTimesLater(positions);
    group.outcomes.bulk.purged.addAll(positions.deleteAll(this.#shared.duplicates(this.#source.level)));
    if (this.#source.sparse?.keeps_progress) this.#source.sparse.startSweep();
    group.onSettled?.(0);
  }

  /** Prepares a purge: ends all leases, and saves the attempt counts of the messages in flight. */
  endAllLeases(): void {
    const group = this.#group;
    const { unsettled, leases } = group;
    // The summaries are ordered by id, and appending one is much cheaper than inserting it.
    const ids = new Float64Array(unsettled.in_flight.size);
    let at = 0;
    for (const { id } of unsettled.in_flight.values()) ids[at++] = id;
    for (const id of ids.sort()) {
      const delivery = unsettled.get(id);
      if (delivery !== undefined) this.keepAttempts(delivery);
    }
    // Recording this many ended leases would evict every older record, so the group forgets them all at once.
    // Messages in backoff have no lease, and do not count.
    if (unsettled.count - unsettled.delayed_count > ENDED_LEASES_MAX) leases.forgetAll();
    else for (const delivery of unsettled.leased()) group.endLease(delivery);
  }

  /**
   * Saves the attempt count of an in-flight message that is about to be discarded. Its status would otherwise miss the
   * current attempt, because a bulk outcome is a single bit and that attempt has recorded no error.
   */
  keepAttempts(delivery: Delivery): void {
    if (delivery.state === DeliveryState.IN_FLIGHT) this.#group.outcomes.summarize(delivery.ref, 'open', NO_DETAILS);
  }

  /** Clears the bulk outcome of a redriven copy's original. A status would prefer it to what happens to the copy. */
  clearBulkOfOriginal(ref: MessageRef): void {
    const { outcomes } = this.#group;
    const has_bulk = BULK_OUTCOMES.some((outcome) => outcomes.bulk[outcome].count > 0);
    const original = has_bulk ? this.#source.messages.firstWithId(ref.id) : undefined;
    if (original !== undefined) outcomes.clearBulk(original.position);
  }

  /**
   * Records that a message has just ended. If it has ended promptly and in order, the time at which it became ready stands
   * for its end, so a queue whose workers keep up stores nothing.
   */
  recordTime({ id, position, time_ms }: MessageRef): void {
    for (const feature of this.#source.features.hooks) feature.endRecorded?.(id);
    if (!this.#keeps_log) return;
    const { messages, wall_ms } = this.#source;
    const is_exact = this.#group.settings.keep_results;
    const is_redriven = this.#shared.redriven.has(position);
    if (!is_exact && !is_redriven && this.#endsPromptly(time_ms) && this.#endsInOrder(position)) return;
    this.#log ??= new EndLog();
    const ended_ms = is_exact ? wall_ms : roundedEnd(wall_ms);
    this.#log.add(position, ended_ms);
    // A status and a list use the first reference of a message, so that one has to stay too.
    const first = is_redriven ? messages.firstWithId(id, position) : undefined;
    if (first !== undefined) this.#log.add(first.position, ended_ms);
  }

  /** Queues any number of messages for `recordTime`, which `catchUp` then calls a few at a time. */
  recordTimesLater(positions: PositionSet): void {
    if (!this.#keeps_log || positions.count === 0) return;
    this.#log ??= new EndLog();
    this.#log.unrecorded.addAll(positions);
  }

  /** Records as many queued times as `steps` allows. It leaves out the messages that the group now has yet to settle. */
  catchUp(steps: StepBudget): void {
    const unrecorded = this.#log?.unrecorded;
    while (unrecorded?.count && steps.take(this.#shared.redriven.has(unrecorded.first) ? SEARCH_COST : RECORD_COST)) {
      const position = unrecorded.first;
      unrecorded.delete(position);
      if (!this.#group.hasYetToSettle(position)) this.recordTime(this.#shared.at(position));
    }
  }

  /** Forgets what happened to a message that has left the partition's table. Returns the log space that this frees. */
  forget(ref: MessageRef, is_redriven: boolean): number {
    const { position, id } = ref;
    const source = this.#source;
    const group = this.#group;
    const { outcomes } = group;
    if (is_redriven) passPurgeToOriginal(source, group, ref);
    outcomes.clearBulk(position);
    if (outcomes.finished_before.count > 0) outcomes.finished_before.delete(position);
    outcomes.not_kept.delete(position);
    this.#log?.forget(position);
    group.filter?.unexamined.delete(position);
    if (!outcomes.has_rows || group.unsettled.get(id) !== undefined) return 0;
    // While the table still has the original message, its status must show how the redriven copy ended.
    if (is_redriven && source.messages.firstWithId(id, position) !== undefined) return 0;
    const other = outcomes.summary(id)?.position ?? position;
    return other !== position && source.messages.has(other) ? 0 : outcomes.forget(id);
  }

  /** Reads the `log` from a snapshot. Throws LOG_CORRUPT. */
  decodeLog(reader: SectionReader): void {
    this.#log = new EndLog();
    this.#log.decode(reader);
  }

  /** Whether a message that ends now became ready so recently that this time can stand for its end. */
  #endsPromptly(ready_ms: number): boolean {
    return this.#source.wall_ms - ready_ms <= END_PRECISION_MS && ready_ms > (this.#log?.newest_ms ?? 0);
  }

  #endsInOrder(position: number): boolean {
    return position < this.#group.in_backlog.first && position < this.#group.taken.first;
  }
}

function roundedEnd(wall_ms: number): number {
  return Math.ceil(wall_ms / END_PRECISION_MS) * END_PRECISION_MS;
}

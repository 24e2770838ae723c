/**
 * The state that only few messages have, such as an abort or retry settings of their own. A partition and its groups have
 * none of it until a command needs it, so an ordinary queue skips all of this with one test for null.
 */
import type { SectionReader, SectionWriter } from '../shared/sections.js';
import { GroupAborts } from './aborts.js';
import { PositionSet } from './collections/position_set.js';
import type { GroupWithOutcomes, MessageSource } from './lease_group.js';
import { PurgedDelays } from './purged_delays.js';
import type { StepBudget } from './step_budget.js';
import { hasFeature } from './stored_levels.js';
import type { MessageRef } from './tables/message_ref.js';
import { OwnRetries } from './tables/own_retries.js';
import { firstKeyFrom, RowTable } from './tables/row_table.js';

const NONE = Number.POSITIVE_INFINITY;
/** The start and the end of a message's last attempt, or 0. The key is the message's id. */
const TIMES = { started_ms: 'key_hash', finished_ms: 'time_ms' } as const;

/** The sparse state that all groups of a partition share. */
export class SparseState {
  /** The positions of the messages that a later send has replaced. No replay and no new group delivers them. */
  readonly replaced = new PositionSet();
  /** The positions of the messages that were aborted for all groups. No new group delivers them. */
  readonly aborted = new PositionSet();
  /** The ids of the messages that a lost cluster may have delivered (lost_history.ts). */
  readonly may_have_run = new PositionSet();
  /** The ids of the messages whose keys their senders did not choose. By default, their dead letters block no key. */
  readonly implied_keys = new PositionSet();
  readonly retries = new OwnRetries();
  readonly purged_delays: PurgedDelays;
  /** Whether a feature stores the progress of messages, which a replay then has to reset. */
  keeps_progress = false;
  /** The dead-letter queue has none of the messages that moved there up to this time, so none of those can return. */
  released_ms = 0;
  /** The rows from this id on may belong to messages that one command has removed in bulk. */
  unswept_from = NONE;
  readonly #source: MessageSource;

  constructor(source: MessageSource) {
    this.#source = source;
    this.purged_delays = new PurgedDelays(source);
  }

  /** The size with which this state and that of the groups count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { purged_delays } = this;
    let bytes = this.replaced.bytes + this.aborted.bytes + this.may_have_run.bytes + this.implied_keys.bytes;
    for (const { sparse } of this.#source.lane_groups) bytes += sparse?.state_bytes ?? 0;
    return bytes + this.retries.rows.state_bytes + purged_delays.due_times.state_bytes + purged_delays.state_bytes;
  }

  /** Whether neither a group nor a feature has to see each lease and each ack. */
  get is_passive(): boolean {
    const { features, lane_groups } = this.#source;
    return (
      features.hooks.every((each) => !each.sees_each_message) && lane_groups.every(({ sparse }) => sparse === null)
    );
  }

  /** Whether `sweep` has work. */
  get is_behind(): boolean {
    return this.unswept_from !== NONE || this.purged_delays.is_behind;
  }

  /** Returns the sparse state of a group, and creates it if necessary. */
  of(group: GroupWithOutcomes): SparseGroupState {
    group.sparse ??= new SparseGroupState(this.#source, group);
    return group.sparse;
  }

  /** Extends the sets that have a message to its redriven copy, which replays deliver once the original is gone. */
  redriven(ref: MessageRef): void {
    const { id, position } = ref;
    const { lane_groups, messages, level } = this.#source;
    for (const { undo_marks } of lane_groups) undo_marks?.redriven(ref);
    const sets = [this, ...lane_groups.map(({ sparse }) => sparse)].flatMap((each) => each?.aborted ?? []);
    const original = sets.some(({ count }) => count > 0) ? messages.firstWithId(id) : undefined;
    for (const set of sets) if (original !== undefined && set.has(original.position)) set.add(position);
    if (!hasFeature(level, 'exact_replays_of_copies')) return;
    // The abort of a dead letter outlasts the original, which has then left these sets.
    for (const group of lane_groups) if (group.isAbortRequested(id)) this.of(group).aborted.add(position);
  }

  /** Forgets a reference that has left the partition's table. `may_have_copy` is false if it was the message's last. */
  removed({ id, position }: MessageRef, may_have_copy: boolean): void {
    this.replaced.delete(position);
    this.aborted.delete(position);
    this.purged_delays.due_times.remove(position);
    for (const { sparse, undo_marks } of this.#source.lane_groups) {
      undo_marks?.removed(position);
      sparse?.aborted.delete(position);
      sparse?.gaps.delete(position);
      sparse?.replayed.delete(position);
    }
    if (may_have_copy) this.forgetIfGone(id);
    else this.#forget(id);
  }

  /** Forgets a message unless it is delayed or in the partition's table. */
  forgetIfGone(id: number): void {
    const { delayed, messages } = this.#source;
    if ((messages.firstWithId(id) ?? delayed.table.firstWithId(id)) === undefined) this.#forget(id);
  }

  /** Forgets the rows of a dropped dead letter, unless the partition still has its message. */
  deadLetterDropped(id: number): void {
    const { lane_groups, level } = this.#source;
    this.review(id);
    const has_abort = hasFeature(level, 'lasting_aborts') && lane_groups.some((group) => group.isAborted(id));
    if (has_abort || this.retries.rows.has(id) || this.implied_keys.has(id) || this.may_have_run.has(id))
      this.forgetIfGone(id);
  }

  /** Lets the features bring their rows of a message up to date. */
  review(id: number): void {
    for (const feature of this.#source.features.hooks) feature.review?.(id);
  }

  /** Makes the next ticks look for the rows of messages or groups that were removed all at once. */
  startSweep(): void {
    this.unswept_from = 0;
  }

  /** Examines one message for each step. */
  sweep(steps: StepBudget): void {
    this.purged_delays.sweep(steps);
    while (this.unswept_from !== NONE && steps.take()) {
      const id = this.#firstIdFrom(this.unswept_from);
      this.unswept_from = id + 1;
      if (id === NONE) return;
      this.review(id);
      this.forgetIfGone(id);
    }
  }

  /** The lowest id from `from` on for which this state or a feature has a row. */
  #firstIdFrom(from: number): number {
    const { lane_groups, features } = this.#source;
    const tables = lane_groups.flatMap(({ sparse }) => (sparse === null ? [] : [sparse.aborts.rows, sparse.times]));
    return Math.min(
      ...[this.may_have_run, this.implied_keys].map((ids) => ids.firstFrom(from)),
      firstKeyFrom(
        [this.retries.rows, ...tables].map(({ refs }) => refs),
        from,
      ),
      ...features.hooks.map((feature) => feature.firstIdFrom?.(from) ?? NONE),
    );
  }

  /** A dead letter outlasts the history, and needs its rows again after a redrive. */
  #forget(id: number): void {
    const source = this.#source;
    this.review(id);
    for (const { sparse } of source.lane_groups) {
      sparse?.times.remove(id);
      sparse?.aborts.forget(id);
    }
    if (this.may_have_run.has(id) && !source.hasDeadLetter(id)) this.may_have_run.delete(id);
    if (this.implied_keys.has(id) && !source.hasDeadLetter(id)) this.implied_keys.delete(id);
    if (this.retries.rows.has(id) && !source.hasDeadLetter(id)) this.retries.rows.remove(id);
    for (const feature of source.features.hooks) feature.forgotten?.(id);
  }
}

/** The sparse state of one group in one partition. */
export class SparseGroupState {
  readonly aborts: GroupAborts;
  /** The positions that a replay leaves out. */
  readonly aborted = new PositionSet();
  /** The positions that an abort or a purge has ended out of turn. An earlier message of their key may still wait. */
  readonly gaps = new PositionSet();
  /** The positions whose progress a replay has yet to reset. */
  readonly replayed = new PositionSet();
  /** With `keep_results`: the times of each message's last attempt. */
  readonly times = new RowTable(TIMES);
  readonly #source: MessageSource;
  readonly #group: GroupWithOutcomes;

  constructor(source: MessageSource, group: GroupWithOutcomes) {
    this.#source = source;
    this.#group = group;
    this.aborts = new GroupAborts(source, group, this);
  }

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const set_bytes = this.aborted.bytes + this.gaps.bytes + this.replayed.bytes;
    return this.aborts.rows.state_bytes + this.times.state_bytes + set_bytes;
  }

  /** Whether a replay has yet to reset the progress of a message. */
  awaitsReplay(id: number): boolean {
    return this.replayed.count > 0 && this.#source.copiesOf(id).some(({ position }) => this.replayed.has(position));
  }

  /** Records that an attempt begins, if the group keeps times. */
  started(id: number): void {
    if (this.#group.keeps_times) this.times.put({ key: id, started_ms: this.#source.wall_ms, finished_ms: 0 });
    else this.times.remove(id);
  }

  /** Records that the group has finished with a message, if it keeps times. */
  finished(id: number): void {
    if (!this.#group.keeps_times) return;
    this.times.put({ key: id, started_ms: this.times.get(id)?.started_ms ?? 0, finished_ms: this.#source.wall_ms });
  }

  /** Writes `the number of aborts u64`, the aborts, the three sets and the times. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.aborts.total);
    for (const part of [this.aborts.rows, this.aborted, this.gaps, this.replayed, this.times]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.aborts.total = reader.u64();
    for (const part of [this.aborts.rows, this.aborted, this.gaps, this.replayed, this.times]) part.decode(reader);
  }
}

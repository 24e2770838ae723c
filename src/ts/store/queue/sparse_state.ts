/**
 * This folder holds the state of feature levels 4 and 5 that controls single jobs: aborts, unique `dedup_id`s, a message's own
 * retry settings and the times of attempts (docs/internals/named-queues.md). A partition has none of it until a command
 * needs it. This file has the part that all groups share.
 */

import { assert } from '../../errors.js';
import type { QueueSettings, RetrySettings } from '../../protocol/messages.js';
import { type DigestParts, partsOf } from '../features/dedup/state/digest_columns.js';
import { EarlierIds } from '../features/dedup/state/earlier_ids.js';
import { OnceIds } from '../features/dedup/state/once_ids.js';
import { type SeriesEnd, UniqueIds } from '../features/dedup/state/unique_ids.js';
import { OutboxIds } from '../features/outbox/state/outbox_ids.js';
import { Workflows } from '../features/workflows/state/state.js';
import type { SectionReader, SectionWriter } from '../shared/sections.js';
import { GroupControl } from './aborts.js';
import { PositionSet } from './collections/position_set.js';
import type { LaneGroup } from './lanes/lane_group.js';
import type { Partition } from './partition.js';
import { PurgedDelays } from './purged_delays.js';
import type { StepBudget } from './step_budget.js';
import { hasFeature } from './stored_levels.js';
import { type MessageRef, movedRef, type RecordLocation } from './tables/message_ref.js';
import { RowTable } from './tables/row_table.js';

const NONE = Number.POSITIVE_INFINITY;
/** A command follows at most this many replacements of a message. */
const FOLLOWED_MAX = 1_000;
/** A message's `RetrySettings`. The key is its id. */
const RETRIES = { max_attempts: 'attempts', backoff_min_ms: 'time_ms', backoff_max_ms: 'key_hash' } as const;

/** The step from which a message of `Partition.returning` is redriven, and its renewal. The key is its position there. */
const RETURNING_STEP = { name_hash: 'key_hash', renewal: 'time_ms' } as const;

/** The settings that decide what follows a failed attempt. */
export type Retries = Pick<QueueSettings, 'max_attempts' | 'backoff_min_ms' | 'backoff_max_ms'>;

/** The control state of one partition. */
export class JobControl {
  /** The number of messages that have ever been replaced. */
  replaced_count = 0;
  readonly unique = new UniqueIds();
  readonly earlier = new EarlierIds();
  readonly once = new OnceIds();
  readonly purged_delays: PurgedDelays;
  readonly returning_steps = new RowTable(RETURNING_STEP);
  /** The positions of the replaced messages, which no replay and no new group delivers. */
  readonly replaced = new PositionSet();
  /** The positions of the messages that were aborted for all groups, which no new group delivers. */
  readonly aborted = new PositionSet();
  /** The ids of the messages that a lost cluster may have delivered (lost_history.ts). */
  readonly may_have_run = new PositionSet();
  /** The ids of the runs of schedules that have the schedule's name as their key. By default, these block no key. */
  readonly implied_keys = new PositionSet();
  /** Null until a command has needed it. */
  workflows: Workflows | null = null;
  /** Null until a queue with `stable_keys` has got a row of an outbox. */
  outbox_ids: OutboxIds | null = null;
  readonly #retries = new RowTable(RETRIES);
  /** The rows from this id on may belong to messages that one command has removed in bulk. */
  #unswept_from = NONE;
  readonly #partition: Partition;

  constructor(partition: Partition) {
    this.#partition = partition;
    this.purged_delays = new PurgedDelays(partition);
  }

  /** The size with which this state and that of the groups count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.unique.state_bytes + this.replaced.bytes + this.aborted.bytes + this.#retries.state_bytes;
    for (const { control } of this.#groups) bytes += control?.state_bytes ?? 0;
    bytes += this.returning_steps.state_bytes + this.may_have_run.bytes + this.purged_delays.due_times.state_bytes;
    bytes += this.once.state_bytes + this.implied_keys.bytes + (this.outbox_ids?.state_bytes ?? 0);
    return bytes + (this.workflows?.state_bytes ?? 0) + this.earlier.state_bytes + this.purged_delays.state_bytes;
  }

  /** The parts that exist only from level 5 on, or none if they are all empty. A snapshot has them apart from the rest. */
  get level_5_parts(): readonly (EarlierIds | PurgedDelays | RowTable<typeof RETURNING_STEP>)[] {
    const parts = [this.earlier, this.purged_delays, this.returning_steps];
    return parts.some(({ state_bytes }) => state_bytes > 0) ? parts : [];
  }

  /** Whether no part of this state has to see each lease and each ack. The tables of ids usually need not. */
  get is_passive(): boolean {
    if (this.workflows !== null || this.unique.has_unleased || this.earlier.has_open) return false;
    return this.#groups.every(({ control }) => control === null);
  }

  /** Whether `sweep` has work. */
  get is_behind(): boolean {
    return this.#unswept_from !== NONE || this.workflows?.journals.is_behind === true || this.purged_delays.is_behind;
  }

  get #groups(): readonly LaneGroup[] {
    return this.#partition.shared?.groups ?? [];
  }

  /** Returns the control state of a group, and creates it if necessary. */
  of(group: LaneGroup): GroupControl {
    group.control ??= new GroupControl(this.#partition, group);
    return group.control;
  }

  /** Returns `workflows`, and creates it if necessary. */
  useWorkflows(): Workflows {
    this.workflows ??= new Workflows(this.#partition);
    return this.workflows;
  }

  /** Makes a new message the newest of its digest and mode. `replaced` is the message whose place it takes. */
  addDedupId(id: number, digest: Uint8Array, mode: number, replaced: SeriesEnd | undefined): void {
    const partition = this.#partition;
    const previous = this.unique.add(id, digest, mode, partition.wall_ms, replaced);
    if (previous !== undefined && replaced === undefined && hasFeature(partition.level, 'lasting_dedup_ids'))
      this.#addEarlier(previous);
  }

  /** Gives a digest to a new message of the mode `once`. Only a row that is sent again takes it from another message. */
  addOnceId(id: number, digest: Uint8Array, content_hash: number, sent_ms: number): void {
    const previous = this.once.add(id, digest, content_hash, sent_ms);
    if (previous !== undefined) this.#addEarlier(previous);
  }

  #addEarlier(row: DigestParts & { readonly key: number }): void {
    this.earlier.add(row.key, row);
    if (this.#partition.willRun(row.key)) this.earlier.open(row.key);
  }

  /** Returns `outbox_ids`, and creates it if necessary. */
  useOutboxIds(): OutboxIds {
    this.outbox_ids ??= new OutboxIds();
    return this.outbox_ids;
  }

  /** Gives a message that comes back from a dead-letter queue its digest again, if the partition has forgotten that. */
  restoreDedupId(id: number, digest: Uint8Array, content_hash: number): void {
    this.once.restore(id, digest, content_hash);
    if (!this.#hasDedupId(id)) this.earlier.add(id, partsOf(digest));
  }

  /** Notes that a group has finished with a message. */
  ended(id: number): void {
    if (this.earlier.isOpen(id) && !this.#partition.willRun(id)) this.earlier.close(id);
  }

  /** The message that will run in the place of a replaced one, or 0. It is also 0 if the series has become very long. */
  runningReplacementOf(id: number): number {
    let last = 0;
    let next = this.unique.successorOf(id);
    for (let left = FOLLOWED_MAX; next !== 0 && left > 0; left -= 1) {
      last = next;
      next = this.unique.successorOf(next);
    }
    return last !== 0 && this.#partition.willRun(last) ? last : 0;
  }

  /** Gives a message its own retry settings. */
  setRetries(id: number, { max_attempts, backoff_min_ms, backoff_max_ms }: RetrySettings): void {
    this.#retries.put({ key: id, max_attempts, backoff_min_ms, backoff_max_ms });
  }

  /** The retry settings that a message was sent with, if it has any. */
  ownRetriesOf(id: number): RetrySettings | undefined {
    const row = this.#retries.get(id);
    if (row === undefined) return undefined;
    const { max_attempts, backoff_min_ms, backoff_max_ms } = row;
    return { max_attempts, backoff_min_ms, backoff_max_ms };
  }

  /** The retry settings of a message in a group with these settings. */
  retriesOf(id: number, settings: Retries): Retries {
    const row = this.#retries.get(id);
    if (row === undefined) return settings;
    return {
      max_attempts: row.max_attempts || settings.max_attempts,
      backoff_min_ms: row.backoff_min_ms < 0 ? settings.backoff_min_ms : row.backoff_min_ms,
      // The group's longest backoff must not cut the first one that the message has asked for.
      backoff_max_ms:
        row.backoff_max_ms < 0 ? Math.max(settings.backoff_max_ms, row.backoff_min_ms) : row.backoff_max_ms,
    };
  }

  /** Aborts an unsettled message in one group, or else in all. Returns false if it was aborted there already. */
  abort(id: number, group: LaneGroup | undefined, reason: RecordLocation | null, is_forced = false): boolean {
    const { delayed, messages, wall_ms } = this.#partition;
    const not_due = delayed.table.firstWithId(id);
    const copies = messages.withId(id);
    const isAborted = ({ control }: LaneGroup): boolean => control?.isAborted(id) === true;
    const hasOpenCopy = (each: LaneGroup): boolean => copies.some(({ position }) => each.hasYetToSettle(position));
    const isOpen = (each: LaneGroup): boolean =>
      not_due ? !each.hasPurgedDelayed(not_due.position) : hasOpenCopy(each);
    let is_new = this.#groups.length === 0;
    for (const each of (group ? [group] : this.#groups).filter(isOpen))
      if (this.of(each).abort(id, reason, is_forced)) is_new = true;
    if (group !== undefined && !(not_due && this.#groups.every(isAborted))) return is_new;
    if (not_due !== undefined) {
      // A delayed message has no status once it is gone, so it joins the history.
      const ref = movedRef(not_due, this.#partition.newPosition(), wall_ms);
      // A replay in a group that has purged it would deliver it before its time.
      for (const each of this.#groups)
        if (each.hasPurgedDelayed(not_due.position)) this.of(each).aborted.add(ref.position);
      delayed.remove(not_due.position);
      this.#partition.makeReady(ref, not_due);
    }
    for (const { position } of not_due ? messages.withId(id) : copies) this.aborted.add(position);
    return is_new;
  }

  /** Extends the aborts and marks of a message to a redriven reference, which replays deliver once the original is gone. */
  redriven(ref: MessageRef): void {
    const { id, position } = ref;
    for (const { undo_marks } of this.#groups) undo_marks?.redriven(ref);
    // A restore may have taken back the lease after which the message went to the dead-letter queue.
    this.unique.leased(id);
    this.earlier.open(id);
    const sets = [this, ...this.#groups.map(({ control }) => control)].flatMap((each) => each?.aborted ?? []);
    const original = sets.some(({ count }) => count > 0) ? this.#partition.messages.firstWithId(id) : undefined;
    for (const set of sets) if (original !== undefined && set.has(original.position)) set.add(position);
    if (!hasFeature(this.#partition.level, 'exact_replays_of_copies')) return;
    // The abort of a dead letter outlasts the original, whose marks are then gone.
    for (const group of this.#groups) if (group.isAbortRequested(id)) this.of(group).aborted.add(position);
  }

  /** Moves a message that no group has leased into the history, because a later one has replaced it. */
  retire(id: number): void {
    const partition = this.#partition;
    const not_due = partition.delayed.table.firstWithId(id);
    const ref = not_due
      ? movedRef(not_due, partition.newPosition(), partition.wall_ms)
      : partition.messages.firstWithId(id);
    assert(ref !== undefined, 'the partition has an unsettled message');
    this.replaced.add(ref.position);
    this.replaced_count += 1;
    for (const group of this.#groups) if (group.hasYetToSettle(ref.position)) group.discardWithoutOutcome(ref);
    if (not_due === undefined) return;
    partition.shared?.append(ref, []);
    partition.discardDelayed(not_due, true);
  }

  /** Forgets a reference that has left the partition's table. `may_have_copy` is false if it was the message's last. */
  removed({ id, position }: MessageRef, may_have_copy: boolean): void {
    this.replaced.delete(position);
    this.workflows?.history.positions.delete(position);
    this.aborted.delete(position);
    this.purged_delays.due_times.remove(position);
    for (const { control, undo_marks } of this.#groups) {
      undo_marks?.removed(position);
      control?.aborted.delete(position);
      control?.gaps.delete(position);
      control?.replayed.delete(position);
    }
    if (may_have_copy) this.forgetIfGone(id);
    else this.#forget(id);
  }

  /** Forgets a message unless it is delayed or in the partition's table. */
  forgetIfGone(id: number): void {
    const { delayed, messages } = this.#partition;
    if ((messages.firstWithId(id) ?? delayed.table.firstWithId(id)) === undefined) this.#forget(id);
  }

  /** Forgets the rows and the journal of a dropped dead letter, unless the partition still has its message. */
  deadLetterDropped(id: number): void {
    this.workflows?.review(id);
    const has_abort =
      hasFeature(this.#partition.level, 'lasting_aborts') && this.#groups.some(({ control }) => control?.isAborted(id));
    if (this.outbox_ids?.rows.has(id) || this.implied_keys.has(id)) this.forgetIfGone(id);
    else if (has_abort || this.#retries.has(id) || this.#hasDedupId(id) || this.may_have_run.has(id))
      this.forgetIfGone(id);
  }

  /** Makes the next ticks look for the rows of messages or groups that were removed all at once. */
  startSweep(): void {
    this.#unswept_from = 0;
  }

  /** Examines one message for each step. */
  sweep(steps: StepBudget): void {
    this.workflows?.journals.sweep(steps);
    this.purged_delays.sweep(steps);
    if (this.#unswept_from === NONE) return;
    const tables = [
      this.#retries.refs,
      this.unique.newest.refs,
      this.earlier.rows.refs,
      this.once.rows.refs,
      ...(this.outbox_ids === null ? [] : [this.outbox_ids.rows.refs]),
      ...(this.workflows?.tablesById() ?? []),
    ];
    for (const { control } of this.#groups) if (control !== null) tables.push(control.aborts.refs, control.times.refs);
    while (this.#unswept_from !== NONE && steps.take()) {
      const firsts = tables.map((table) => table.firstFrom(this.#unswept_from)?.position ?? NONE);
      const marked = [this.may_have_run, this.implied_keys].map((ids) => ids.firstFrom(this.#unswept_from));
      const id = Math.min(...marked, ...firsts);
      this.#unswept_from = id + 1;
      if (id === NONE) return;
      this.workflows?.review(id);
      this.forgetIfGone(id);
    }
  }

  /**
   * Writes `replaced_count u64 | unswept_from f64`, the unique ids, the two sets and the retry settings. Then each
   * group has a u32, which is 1 if its own state follows, and so have the workflows.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(16);
    writer.u64(this.replaced_count).f64(this.#unswept_from);
    for (const part of [this.unique, this.replaced, this.aborted, this.#retries]) part.encode(writer);
    for (const part of [...this.#groups.map(({ control }) => control), this.workflows]) {
      writer.reserve(4);
      writer.u32(Number(part !== null));
      part?.encode(writer);
    }
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.replaced_count = reader.u64();
    this.#unswept_from = reader.f64();
    for (const part of [this.unique, this.replaced, this.aborted, this.#retries]) part.decode(reader);
    for (const group of this.#groups) if (reader.u32() !== 0) this.of(group).decode(reader);
    if (reader.u32() !== 0) this.useWorkflows().decode(reader);
  }

  #hasDedupId(id: number): boolean {
    return this.unique.newest.has(id) || this.earlier.rows.has(id) || this.once.rows.has(id);
  }

  #forget(id: number): void {
    this.workflows?.review(id);
    for (const { control } of this.#groups) control?.forget(id);
    if (this.may_have_run.has(id) && !this.#groups.some(({ dead }) => dead.firstWithId(id)))
      this.may_have_run.delete(id);
    if (this.implied_keys.has(id) && !this.#groups.some(({ dead }) => dead.firstWithId(id)))
      this.implied_keys.delete(id);
    if (this.outbox_ids !== null && !this.#groups.some(({ dead }) => dead.count > 0 && dead.firstWithId(id)))
      this.outbox_ids.forget(id);
    // A dead letter outlasts the history, and needs its settings and its `dedup_id` again after a redrive.
    const keeps_dedup_id = hasFeature(this.#partition.level, 'lasting_dedup_ids') && this.#hasDedupId(id);
    const is_dead = (keeps_dedup_id || this.#retries.has(id)) && this.#groups.some(({ dead }) => dead.firstWithId(id));
    if (!is_dead) this.#retries.remove(id);
    if (is_dead && keeps_dedup_id) return;
    this.unique.forget(id);
    this.earlier.forget(id);
    this.once.release(id, this.#partition.wall_ms - this.#partition.settings.dedup_window_ms);
  }
}

/**
 * This folder contains the backlog of feature level 3. A waiting message stays in the partition's table, however long its
 * key, its tenant or a retry delays it, and costs each group a bit. This file has the part that all groups have in
 * common, and lane_group.ts introduces the parts of one group.
 */

import { assert } from '../../../errors.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { ENTRY_BYTES } from '../collections/number_map.js';
import { PositionSet } from '../collections/position_set.js';
import type { LeaseGroup, MessageSource } from '../lease_group.js';
import type { StepBudget } from '../step_budget.js';
import { hasFeature } from '../stored_levels.js';
import { type MessageRef, type MessageRun, MessageSum } from '../tables/message_ref.js';
import type { MessageTable } from '../tables/message_table.js';
import { FirstCopies } from './first_copies.js';
import { KeyChains } from './key_chains.js';
import type { LaneGroup } from './lane_group.js';
import { LaneLists } from './lane_lists.js';

/** The cost in steps of marking a purged message as finished. */
const FINISH_COST = 0.25;

/** The indexes of a partition's table, and the division of that table into needed messages and history. */
export class SharedBacklog {
  groups: readonly LaneGroup[] = [];
  readonly chains: KeyChains;
  readonly lanes: LaneLists;
  /** The messages that a group needs, or that are in `#dropped`. The other messages are the history. */
  readonly needed = new PositionSet();
  readonly needed_sum = new MessageSum();
  /** The references that a redrive has added for one group. */
  readonly redriven = new PositionSet();
  readonly first_copies: FirstCopies;
  /** The messages of purged and deleted groups, which ticks mark as finished a few at a time. */
  readonly #dropped = new PositionSet();
  readonly #source: MessageSource;
  readonly #messages: MessageTable;

  constructor(source: MessageSource) {
    const { messages } = source;
    this.#source = source;
    this.#messages = messages;
    messages.indexPositions();
    this.first_copies = new FirstCopies(messages, this.redriven);
    this.chains = new KeyChains(messages);
    this.lanes = new LaneLists(messages);
  }

  /** The size with which the sets count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.needed.bytes + this.redriven.bytes + this.#dropped.bytes;
  }

  /** The estimated memory of the indexes, which no snapshot has. */
  get index_bytes(): number {
    let bytes = this.chains.key_count * ENTRY_BYTES + this.lanes.memory_bytes + this.first_copies.memory_bytes;
    for (const { filter } of this.groups) bytes += filter?.index_bytes ?? 0;
    return bytes;
  }

  /** Whether `catchUp` has work. */
  get is_behind(): boolean {
    if (this.#dropped.count > 0) return true;
    return this.groups.some(
      (group) => group.is_behind || group.redrives.has_keys_to_unblock || group.ends?.unrecorded.count,
    );
  }

  /** Appends a message to the table and to the backlogs of some groups. */
  append(ref: MessageRef, groups: readonly LaneGroup[]): void {
    const { position, key_hash, lane } = ref;
    const { newest_ms } = this.#messages;
    // After the time was set back, the table's times must stay in order until ticks have lowered them.
    this.#messages.append(ref.time_ms >= newest_ms ? ref : { ...ref, time_ms: newest_ms });
    if (lane !== 0) this.lanes.added(lane, position);
    if (groups.length === 0) return;
    this.markOneNeeded(ref);
    if (key_hash !== 0 && groups.some(usesSharedChains)) this.chains.link(position, key_hash);
    for (const group of groups) group.enter(ref);
  }

  /** Like `append`, for all groups. None of them may be behind, and the table must have no later time than the run. */
  appendRun(run: MessageRun): void {
    this.#messages.appendRun(run);
    if (this.groups.length === 0) return;
    this.needed.addRange(run.first, run.last);
    this.needed_sum.merge(run.sum);
    for (const { position, key_hash } of run.keyed) this.chains.link(position, key_hash);
    for (const group of this.groups) group.enterRun(run);
  }

  /** Notes that a group needs some messages of the table. */
  markNeeded(positions: PositionSet): void {
    const added = new PositionSet().addAll(positions).deleteAll(this.needed);
    this.needed_sum.merge(this.sumOfAdded(added, this.needed.addAll(added), this.needed_sum));
  }

  /** Like `markNeeded`, for one message. */
  markOneNeeded(ref: MessageRef): void {
    if (this.needed.add(ref.position)) this.needed_sum.add(ref);
  }

  /** Notes that a group has finished with a message, which becomes history unless another group needs it. */
  markFinished(ref: MessageRef): void {
    const { position, key_hash } = ref;
    for (const group of this.groups) if (group.needs(position)) return;
    if (!this.needed.delete(position)) return;
    this.needed_sum.add(ref, -1);
    if (this.#dropped.count > 0) this.#dropped.delete(position);
    if (key_hash !== 0) this.chains.unlink(position, key_hash);
  }

  /** Like `markFinished`, for messages that the group `by` has needed until now. */
  markRunFinished({ refs, keyed, first, last, sum }: MessageRun, by: LeaseGroup): void {
    if (this.#dropped.count > 0 || this.groups.some((group) => group !== by && group.needsAny(first, last))) {
      for (const ref of refs) this.markFinished(ref);
      return;
    }
    this.needed.deleteRange(first, last);
    this.needed_sum.merge(sum, -1);
    for (const { position, key_hash } of keyed) this.chains.unlink(position, key_hash);
  }

  /** Queues any number of messages for `markFinished`, which `catchUp` then calls a few at a time. */
  drop(positions: PositionSet): void {
    this.#dropped.addAll(positions);
  }

  /** Continues the work that a purge, a replay, a change of the groups or an upgrade has left. */
  catchUp(steps: StepBudget): void {
    for (const group of this.groups) group.replay.catchUp(steps);
    if (!this.groups.some((group) => group.is_behind)) this.chains.dropHints();
    for (const group of this.groups) group.endings.catchUp(steps);
    for (const group of this.groups) group.redrives.unblockKeys(steps);
    while (this.#dropped.count > 0 && steps.take(FINISH_COST)) {
      const position = this.#dropped.first;
      this.#dropped.delete(position);
      this.markFinished(this.at(position));
    }
  }

  /**
   * Removes a message that no group needs from the table. Returns the log space of its results and errors. `is_delayed`
   * means that the caller has added it to the delayed messages.
   */
  remove(ref: MessageRef, is_delayed = false): number {
    const { position, lane } = ref;
    this.markFinished(ref);
    this.#messages.remove(position);
    const is_redriven = this.redriven.count > 0 && this.redriven.delete(position);
    this.first_copies.removed(ref, is_redriven);
    if (lane !== 0) this.lanes.removed(lane, position);
    let bytes = 0;
    for (const group of this.groups) bytes += group.endings.forget(ref, is_redriven);
    for (const feature of this.#source.features.hooks) feature.removed?.(ref);
    this.#source.sparse?.removed(ref, is_delayed || is_redriven || this.first_copies.hasCopy(ref.id));
    return bytes;
  }

  /** The reference at a position, which must be in the table. */
  at(position: number): MessageRef {
    const ref = this.#messages.get(position);
    assert(ref !== undefined, 'a needed message is in the table');
    return ref;
  }

  /**
   * The redriven copies that no replay delivers, because it delivers their originals. From feature level 4 on, the first
   * copy takes the place of an original that has left the table. The caller must not change the set.
   */
  duplicates(level: number): PositionSet {
    if (!hasFeature(level, 'replay_of_redriven')) return this.redriven;
    return new PositionSet().addAll(this.redriven).deleteAll(this.first_copies.positions);
  }

  /** Whether `duplicates` has a position. */
  isDuplicate(position: number, level: number): boolean {
    if (!this.redriven.has(position)) return false;
    return !hasFeature(level, 'replay_of_redriven') || !this.first_copies.positions.has(position);
  }

  /**
   * The sum of the messages that have been `added` to a set whose sum was `before`. If the set now covers most of the
   * table, it has whole chunks, whose sums are known.
   */
  sumOfAdded(added: PositionSet, set: PositionSet, before: MessageSum): MessageSum {
    const sumOf = (positions: PositionSet): MessageSum => this.#messages.sumOf(positions) ?? new MessageSum();
    return this.#messages.count - set.count < added.count ? sumOf(set).merge(before, -1) : sumOf(added);
  }

  /** Writes the sum of the needed messages and the three sets. */
  encode(writer: SectionWriter): void {
    for (const part of [this.needed_sum, this.needed, this.redriven, this.#dropped]) part.encode(writer);
  }

  /** Fills a new backlog, and builds the indexes of the decoded table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.needed_sum, this.needed, this.redriven, this.#dropped]) part.decode(reader);
    this.first_copies.build();
    this.#messages.scan((position, key_hash, lane) => {
      if (lane !== 0) this.lanes.added(lane, position);
      if (key_hash !== 0 && this.needed.has(position)) this.chains.link(position, key_hash);
    });
  }
}

function usesSharedChains({ filter }: LaneGroup): boolean {
  return filter === null;
}

import type { SectionReader, SectionWriter } from '../shared/sections.js';
import { PositionSet } from './collections/position_set.js';
import type { GroupWithOutcomes, MessageSource } from './lease_group.js';
import type { StepBudget } from './step_budget.js';
import { hasFeature } from './stored_levels.js';
import { followPurged } from './tables/last_purge.js';
import { type MessageRef, movedRef } from './tables/message_ref.js';
import { RowTable } from './tables/row_table.js';

/** The cost in steps of removing a delayed message. */
const REMOVE_COST = 0.5;

/**
 * From level 5 on: the delayed messages that some groups have purged, and that stay because other groups need them. A
 * group counts such a message as discarded at the purge, and does not get it when it falls due. Once every group has
 * purged a message, it moves to the history. From level 8 on, a group can take its purge back in both places.
 */
export class PurgedDelays {
  /** The due time of each message that has moved to the history, by its position there. A replay restores the delay from it. */
  readonly due_times = new RowTable({ due_ms: 'time_ms' } as const);
  /** By group id: positions in the table of delayed messages. No set is empty. */
  readonly #by_group = new Map<number, PositionSet>();
  /** The positions that every group has purged. Ticks remove their messages from that table. */
  readonly #unneeded = new PositionSet();
  readonly #partition: MessageSource;

  constructor(partition: MessageSource) {
    this.#partition = partition;
  }

  /** The size with which the sets count against `STATE_BYTES_MAX`. It is 0 exactly if they are empty. */
  get state_bytes(): number {
    let bytes = this.#unneeded.bytes;
    if (this.#by_group.size > 0) for (const set of this.#by_group.values()) bytes += set.bytes;
    return bytes;
  }

  /** Whether `sweep` has work. */
  get is_behind(): boolean {
    return this.#unneeded.count > 0;
  }

  /** The positions that a group has purged, if there are any. */
  of(group_id: number): PositionSet | undefined {
    return this.#by_group.get(group_id);
  }

  /** Marks one message as purged in a group, and removes it if no other group needs it. */
  add(group: GroupWithOutcomes, ref: MessageRef): void {
    this.mark(ref.position, [group]);
    this.#removeIfUnneeded(ref.position);
  }

  /** Marks delayed messages as purged in a group, by default all of them. The set must not be empty. */
  addAll({ entry }: GroupWithOutcomes, positions = this.#partition.delayed.table.positionsFrom(0)): void {
    this.#by_group.set(entry.group_id, this.of(entry.group_id)?.addAll(positions) ?? positions);
    this.review();
  }

  /** Marks a position as purged in some groups. */
  mark(position: number, groups: readonly GroupWithOutcomes[]): void {
    for (const { entry, filter } of groups) {
      const ref = filter && this.#partition.delayed.table.get(position);
      if (ref) filter.countDelayed(ref, -1);
      const set = this.#by_group.get(entry.group_id) ?? new PositionSet();
      set.add(position);
      this.#by_group.set(entry.group_id, set);
    }
    if (groups.length > 0 && groups.length === this.#partition.lane_groups.length) this.#unneeded.add(position);
  }

  /** Forgets a position that leaves the table of delayed messages, and returns the groups that had purged it. */
  take(position: number): GroupWithOutcomes[] {
    const groups: GroupWithOutcomes[] = [];
    this.#unneeded.delete(position);
    for (const [group_id, set] of this.#by_group) {
      if (set.delete(position))
        groups.push(...this.#partition.lane_groups.filter(({ entry }) => entry.group_id === group_id));
      if (set.count === 0) this.#by_group.delete(group_id);
    }
    return groups;
  }

  /** Takes back a group's purge of one message. Returns false unless the group has purged it before it was due. */
  restore(group: GroupWithOutcomes, id: number): boolean {
    const partition = this.#partition;
    const [moved] = partition.copiesOf(id);
    if (moved !== undefined) return this.returnToDelay(group, moved);
    const ref = partition.delayed.table.firstWithId(id);
    if (ref === undefined || !group.hasPurgedDelayed(ref.position)) return false;
    const purgers = this.take(ref.position);
    // This lets the filters count the message again, as `mark` expects.
    for (const { filter } of purgers) filter?.countDelayed(ref, 1);
    this.mark(
      ref.position,
      purgers.filter((each) => each !== group),
    );
    partition.reopened(id);
    return true;
  }

  /** Takes back a group's purges of the messages that are still delayed, except for those at `staying`. */
  restoreAll(group: GroupWithOutcomes, staying: PositionSet): void {
    const { group_id } = group.entry;
    const restored = this.of(group_id)?.without(staying);
    if (restored === undefined) return;
    if (this.of(group_id)?.deleteAll(restored).count === 0) this.#by_group.delete(group_id);
    this.#unneeded.deleteAll(this.#unneeded.without(staying));
    group.filter?.recountDelayed();
    group.aborts?.recountDelayed();
  }

  /** Reverses the move of a message to the history, for one group. Returns false if it has not moved there before it was due. */
  returnToDelay(group: GroupWithOutcomes, moved: MessageRef): boolean {
    const partition = this.#partition;
    const row = this.due_times.get(moved.position);
    if (row === undefined) return false;
    // Another group's replay may be about to return the message too.
    const others = partition.lane_groups.filter(
      (each) =>
        each !== group && each.outcomes.bulk.purged.has(moved.position) && !each.filter?.unexamined.has(moved.position),
    );
    const ref = movedRef(moved, partition.newPosition(), row.due_ms);
    partition.delayed.add(ref);
    this.mark(ref.position, others);
    followPurged(others, moved.position, ref.position);
    partition.removeForDelay(moved);
    for (const { aborts } of partition.lane_groups) if (aborts?.has(ref.id)) aborts.recountDelayed();
    partition.reopened(ref.id);
    return true;
  }

  /** Forgets all positions, after the table of delayed messages has been cleared. */
  clear(): void {
    this.#by_group.clear();
    this.#unneeded.clear();
  }

  /** Forgets the deleted groups, and finds the messages that all others have purged. A new group does not revive those. */
  review(): void {
    const groups = new Set(this.#partition.lane_groups.map(({ entry }) => entry.group_id));
    for (const group_id of this.#by_group.keys()) if (!groups.has(group_id)) this.#by_group.delete(group_id);
    for (const group_id of this.is_behind ? groups.keys() : [])
      this.#by_group.set(group_id, (this.of(group_id) ?? new PositionSet()).addAll(this.#unneeded));
    const [first, ...others] = this.#by_group.values();
    if (first === undefined || this.#by_group.size < groups.size) return;
    this.#unneeded.addAll(first);
    for (const set of others) this.#unneeded.deleteAll(first.without(set));
  }

  /** Removes some of the messages that no group needs. */
  sweep(steps: StepBudget): void {
    while (this.is_behind && steps.take(REMOVE_COST)) {
      const position = this.#unneeded.first;
      this.#unneeded.delete(position);
      this.#removeIfUnneeded(position);
    }
  }

  /** Writes `groups u32 | groups x (id u32, set)` and the set of the unneeded positions. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.#by_group.size);
    for (const [group_id, set] of this.#by_group) {
      writer.reserve(4);
      set.encode(writer.u32(group_id));
    }
    this.#unneeded.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= 1) {
      const set = new PositionSet();
      this.#by_group.set(reader.u32(), set);
      set.decode(reader);
    }
    this.#unneeded.decode(reader);
  }

  #removeIfUnneeded(position: number): void {
    const { lane_groups, delayed, settings } = this.#partition;
    const ref = delayed.table.get(position);
    if (ref === undefined || !lane_groups.every(({ entry }) => this.of(entry.group_id)?.has(position))) return;
    if (settings.history_ms === 0) this.#partition.discardDelayed(ref);
    else this.#moveToHistory(ref);
  }

  /** Keeps the status of a message. New groups and ordinary replays skip it, because they would deliver it before its time. */
  #moveToHistory(not_due: MessageRef): void {
    const partition = this.#partition;
    const sparse = partition.useSparse();
    const ref = movedRef(not_due, partition.newPosition(), partition.wall_ms);
    partition.delayed.remove(not_due.position);
    partition.makeReady(ref, not_due);
    sparse.aborted.add(ref.position);
    for (const group of partition.lane_groups) sparse.of(group).aborted.add(ref.position);
    if (hasFeature(partition.level, 'replay_of_purged'))
      this.due_times.put({ key: ref.position, due_ms: not_due.time_ms });
    for (const feature of partition.features.hooks) feature.endRecorded?.(ref.id);
  }
}

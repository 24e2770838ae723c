/** What a partition knows about the children that its messages have spawned. A child has the number of its send. */
import { assert } from '../../../../errors.js';
import { type ChildCounts, decode, encode, type ForwardingTarget } from '../../../../protocol/messages.js';
import { PUB_PARTITIONS_MAX } from '../../../../protocol/queues/limits.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import { type Row, RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** The size with which each other partition counts against `STATE_BYTES_MAX`. */
export const PEER_BYTES = 1_024;

/** In an encoded number of partitions, this bit announces the state that exists only from feature level 7 on. */
export const HAS_LEVEL_7_PARTS = 2 ** 31;

const PARENT = {
  id: 'id',
  group_id: 'attempts',
  /** The number of the parent's journal, or 0 once that has been dropped. */
  journal: 'lane',
  total: 'key_hash',
  acknowledged: 'time_ms',
  failed: 'offset',
  /** The size of the stored results and reasons. */
  detail_bytes: 'length',
  /** 1 if the unfinished children are to be aborted. */
  is_aborted: 'checksum',
} as const;

/** The children of one command have consecutive numbers and indexes. The key is the last number. */
const PART = {
  first_number: 'id',
  first_index: 'offset',
  parent: 'key_hash',
  unfinished: 'attempts',
  /** The name of the spawn, or 0 if that has begun below feature level 5. */
  spawn_hash: 'time_ms',
  /** 1 if the spawn began after the handler had caught an abort. No abort of the parent reaches these children. */
  is_clean_up: 'checksum',
  /** 1 if a redrive has replaced these children or an ancestor, and the replacement waits for their ends. */
  is_replaced: 'lane',
} as const;

/** How many of a parent's unfinished children are `counted`, `dead` or in a replaced part. The key is the parent's. */
const STATS = { counted: 'id', dead: 'key_hash', replaced: 'time_ms' } as const;

/** The counts of a message without children. */
export const NO_CHILDREN: Readonly<ChildCounts> = { total: 0, acknowledged: 0, failed: 0 };

/** The children that one command has stored. */
export type Part = Row<typeof PART>;

/** A child's part, and its parent. Only the children of a spawn that a redrive has removed can outlast that. */
export interface ChildOwner {
  readonly parent: Parent | undefined;
  readonly part: Part;
}

/** A message with children. Its key is the number of its first child, which no replay or restore repeats. */
export type Parent = Row<typeof PARENT>;

/** Identifies a partition of any queue. */
export type PartitionName = Pick<ForwardingTarget, 'queue_uid' | 'partition'>;

/** A partition to which children were sent, with the numbers of those that may still run. */
export interface ChildTarget extends Readonly<ForwardingTarget> {
  readonly unfinished: PositionSet;
  /** Those of `unfinished` that have an outcome already, because they have become dead letters. */
  readonly counted: PositionSet;
  /** Those of `unfinished` that are dead letters for which their parents wait. */
  readonly dead: PositionSet;
  /** The number of the last child that has an ancestor in this partition's queue, or 0. */
  last_recursive: number;
}

/** A number that differs for every partition of a cluster. */
export function numberOfPartition({ queue_uid, partition }: PartitionName): number {
  return queue_uid * PUB_PARTITIONS_MAX + partition;
}

/** The parents of a partition, and one bit for each of their unfinished children. */
export class Spawned {
  /** A row outlasts its journal while it has unfinished children, so that an abort still reaches them. */
  readonly parents = new RowTable(PARENT);
  readonly parts = new RowTable(PART);
  /** By `numberOfPartition`. Each has an unfinished child. */
  readonly targets = new Map<number, ChildTarget>();
  /** How often a parent has been aborted, or has had children replaced. */
  abort_count = 0;
  /** No row has only zeros. */
  readonly #stats = new RowTable(STATS);

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.parents.state_bytes + this.parts.state_bytes + this.#stats.state_bytes;
    for (const { unfinished, counted, dead } of this.targets.values())
      bytes += PEER_BYTES + unfinished.bytes + counted.bytes + dead.bytes;
    return bytes;
  }

  /** The number of children without an outcome. */
  get unfinished_count(): number {
    return [...this.targets.values()].reduce(
      (sum, { unfinished, counted }) => sum + unfinished.count - counted.count,
      0,
    );
  }

  /** Adds children whose sends have the numbers from `first_number` on. */
  add(
    parent: Parent,
    part: Pick<Part, 'first_number' | 'first_index' | 'spawn_hash' | 'is_clean_up'>,
    sends: readonly ForwardingTarget[],
    is_recursive: boolean,
  ): void {
    const { first_number } = part;
    for (const [at, to] of sends.entries()) {
      const target = this.#target(to);
      target.unfinished.add(first_number + at);
      if (is_recursive) target.last_recursive = first_number + at;
    }
    const key = first_number + sends.length - 1;
    this.parts.put({ key, parent: parent.key, unfinished: sends.length, is_replaced: 0, ...part });
    parent.total += sends.length;
    this.save(parent);
  }

  /** Whether a child that was sent to a partition may still run. */
  isUnfinished(to: PartitionName, number: number): boolean {
    return this.targets.get(numberOfPartition(to))?.unfinished.has(number) === true;
  }

  /** Whether the next outcome of a child would be its first one. */
  lacksOutcome(to: PartitionName, number: number): boolean {
    const target = this.targets.get(numberOfPartition(to));
    return target?.unfinished.has(number) === true && !target.counted.has(number);
  }

  /** The numbers of a parent's unfinished children that have an outcome, are awaited as dead letters, or are replaced. */
  statsOf(parent: number): Row<typeof STATS> {
    return this.#stats.get(parent) ?? { key: parent, counted: 0, dead: 0, replaced: 0 };
  }

  /** Adds an unfinished child to one of the sets of its target, or removes it. */
  mark(to: PartitionName, number: number, name: 'counted' | 'dead', is_member: boolean): void {
    const set = this.targets.get(numberOfPartition(to))?.[name];
    if (set === undefined || set.has(number) === is_member) return;
    if (is_member) set.add(number);
    else set.delete(number);
    this.#addToStats(this.ownerOf(number).part.parent, name, is_member ? 1 : -1);
  }

  /** The parts of a parent that have unfinished children. This scans one column of all later parts. */
  partsOf(parent: number): Part[] {
    const { parts } = this;
    if (!this.parents.has(parent) || parts.last_key < parent) return [];
    return parts.refs.between(parent, parts.last_key + 1, parent).map((ref) => parts.rowOf(ref));
  }

  /** Stores a part as replaced. The master then aborts its children, unless they belong to a clean-up. */
  replace(part: Part): void {
    if (part.is_replaced === 1) return;
    this.parts.put({ ...part, is_replaced: 1 });
    this.#addToStats(part.parent, 'replaced', part.unfinished);
    this.abort_count += 1;
  }

  /** The flags of a `SendRequest` that starts at `number`, or undefined if no unfinished child is in it or behind it. */
  childrenFrom(to: PartitionName, number: number): { is_awaited: boolean; has_children: boolean } | undefined {
    const target = this.targets.get(numberOfPartition(to));
    if (target === undefined || !Number.isFinite(target.unfinished.firstFrom(number))) return undefined;
    return { is_awaited: number <= target.last_recursive, has_children: true };
  }

  /** The parent of an unfinished child, and the part of a spawn that has the child. */
  ownerOf(number: number): ChildOwner {
    const part = this.parts.firstFrom(number);
    assert(part !== undefined, 'an unfinished child has a part');
    return { parent: this.parents.get(part.parent), part };
  }

  /** Forgets a child that has ended. The caller saves its parent. */
  finish(to: PartitionName, number: number): void {
    const unfinished = this.targets.get(numberOfPartition(to))?.unfinished;
    if (unfinished?.delete(number) !== true) return;
    this.mark(to, number, 'counted', false);
    this.mark(to, number, 'dead', false);
    if (unfinished.count === 0) this.targets.delete(numberOfPartition(to));
    const { part } = this.ownerOf(number);
    part.unfinished -= 1;
    if (part.unfinished === 0) this.parts.remove(part.key);
    else this.parts.put(part);
    if (part.is_replaced === 1) this.#addToStats(part.parent, 'replaced', -1);
  }

  /** Stores a parent, or removes it if nothing needs it any more. */
  save(parent: Parent): void {
    if (parent.journal === 0 && isJoined(parent) && !this.#stats.has(parent.key)) this.parents.remove(parent.key);
    else this.parents.put(parent);
  }

  /**
   * Writes `abort_count u64 | targets u32 | targets x (ForwardingTarget, last_recursive u64, set)`, the parents and the
   * parts. If there are stats, they follow, and then `counted` and `dead` of each target.
   */
  encode(writer: SectionWriter): void {
    const has_stats = this.#stats.count > 0;
    writer.reserve(12);
    writer.u64(this.abort_count).u32(this.targets.size + (has_stats ? HAS_LEVEL_7_PARTS : 0));
    for (const { unfinished, last_recursive, queue_uid, queue, partition } of this.targets.values()) {
      writer.sized(encode('ForwardingTarget', { queue_uid, queue, partition })).reserve(8);
      unfinished.encode(writer.u64(last_recursive));
    }
    for (const { refs } of [this.parents, this.parts]) refs.encode(writer);
    if (has_stats) for (const each of this.#level7Parts()) each.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.abort_count = reader.u64();
    const targets = reader.u32();
    for (let left = targets % HAS_LEVEL_7_PARTS; left > 0; left -= 1) {
      const target = this.#target(decode('ForwardingTarget', reader.sized()));
      target.last_recursive = reader.u64();
      target.unfinished.decode(reader);
    }
    for (const { refs } of [this.parents, this.parts]) refs.decode(reader);
    if (targets >= HAS_LEVEL_7_PARTS) for (const each of this.#level7Parts()) each.decode(reader);
  }

  #level7Parts(): (RowTable<typeof STATS> | PositionSet)[] {
    return [this.#stats, ...[...this.targets.values()].flatMap(({ counted, dead }) => [counted, dead])];
  }

  #addToStats(parent: number, name: keyof typeof STATS, change: number): void {
    const stats = this.statsOf(parent);
    stats[name] += change;
    if (stats.counted + stats.dead + stats.replaced === 0) this.#stats.remove(parent);
    else this.#stats.put(stats);
  }

  #target({ queue_uid, queue, partition }: ForwardingTarget): ChildTarget {
    const key = numberOfPartition({ queue_uid, partition });
    const target = this.targets.get(key) ?? {
      queue_uid,
      queue,
      partition,
      unfinished: new PositionSet(),
      counted: new PositionSet(),
      dead: new PositionSet(),
      last_recursive: 0,
    };
    this.targets.set(key, target);
    return target;
  }
}

/** Whether all children of a parent have ended. */
export function isJoined({ total, acknowledged, failed }: ChildCounts): boolean {
  return acknowledged + failed === total;
}

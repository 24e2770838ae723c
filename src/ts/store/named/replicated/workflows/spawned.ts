/** What a partition knows about the children that its messages have spawned. A child has the number of its send. */
import { assert } from '../../../../errors.js';
import { type ChildCounts, decode, encode, type ForwardingTarget } from '../../../../protocol/messages.js';
import { PUB_PARTITIONS_MAX } from '../../../../protocol/queues/limits.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { PositionSet } from '../leases/collections/position_set.js';
import { type Row, RowTable } from '../leases/row_table.js';

/** The size with which each other partition counts against `STATE_BYTES_MAX`. */
export const PEER_BYTES = 1_024;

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
} as const;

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

/** A partition to which children were sent, with the numbers of those whose outcome is unknown. */
export interface ChildTarget extends Readonly<ForwardingTarget> {
  readonly unfinished: PositionSet;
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
  /** The number of parents that have ever been aborted. */
  abort_count = 0;

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.parents.state_bytes + this.parts.state_bytes;
    for (const { unfinished } of this.targets.values()) bytes += PEER_BYTES + unfinished.bytes;
    return bytes;
  }

  get unfinished_count(): number {
    return [...this.targets.values()].reduce((sum, { unfinished }) => sum + unfinished.count, 0);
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
    this.parts.put({ key, parent: parent.key, unfinished: sends.length, ...part });
    parent.total += sends.length;
    this.save(parent);
  }

  /** Whether a child that was sent to a partition has no outcome yet. */
  isUnfinished(to: PartitionName, number: number): boolean {
    return this.targets.get(numberOfPartition(to))?.unfinished.has(number) === true;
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

  /** Clears the bit of a child. Returns its owner, whose parent the caller saves, or undefined if it had ended before. */
  finish(to: PartitionName, number: number): ChildOwner | undefined {
    const unfinished = this.targets.get(numberOfPartition(to))?.unfinished;
    if (unfinished?.delete(number) !== true) return undefined;
    if (unfinished.count === 0) this.targets.delete(numberOfPartition(to));
    const { parent, part } = this.ownerOf(number);
    part.unfinished -= 1;
    if (part.unfinished === 0) this.parts.remove(part.key);
    else this.parts.put(part);
    return { parent, part };
  }

  /** Stores a parent, or removes it if nothing needs it any more. */
  save(parent: Parent): void {
    if (parent.journal === 0 && isJoined(parent)) this.parents.remove(parent.key);
    else this.parents.put(parent);
  }

  /** Writes `abort_count u64 | targets u32 | targets x (ForwardingTarget, last_recursive u64, set)` and both tables. */
  encode(writer: SectionWriter): void {
    writer.reserve(12);
    writer.u64(this.abort_count).u32(this.targets.size);
    for (const { unfinished, last_recursive, ...to } of this.targets.values()) {
      writer.sized(encode('ForwardingTarget', to)).reserve(8);
      unfinished.encode(writer.u64(last_recursive));
    }
    for (const { refs } of [this.parents, this.parts]) refs.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.abort_count = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) {
      const target = this.#target(decode('ForwardingTarget', reader.sized()));
      target.last_recursive = reader.u64();
      target.unfinished.decode(reader);
    }
    for (const { refs } of [this.parents, this.parts]) refs.decode(reader);
  }

  #target({ queue_uid, queue, partition }: ForwardingTarget): ChildTarget {
    const key = numberOfPartition({ queue_uid, partition });
    const target = this.targets.get(key) ?? {
      queue_uid,
      queue,
      partition,
      unfinished: new PositionSet(),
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

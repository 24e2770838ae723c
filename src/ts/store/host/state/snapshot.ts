/**
 * The two parts of a Paxos group's checkpoint. The snapshot is exactly the replicated state. The retention record lists
 * the items that this replica still keeps. Both consist of sections (shared/sections.ts), and all integers are
 * little-endian. Features define the sections that are not shown here.
 *
 *   snapshot   section "queues": queues u32 | cursor of the group's newest item u64 | the queues, by ascending id
 *   queue      id i32 | consumer groups u32 | items and bytes ever added, cursor of the newest item: 3 x u64 |
 *              consumer groups x (consumer group u32, replicated cursor u64), by ascending consumer group
 *
 *   retention  section "items": queues u32 | the first item: cursor u64, instance u64, offset in its value u32 |
 *              queues x (id i32, cursor of the oldest item u64), by ascending id
 *
 * The retention record omits queues without items. If no queue has items, the fields of the first item are zero.
 */

import { SkippedItems } from '../../numbered/dedup/duplicates.js';
import { CONSUMER_GROUP_MAX, type QueueCursors } from '../../numbered/queue/cursors.js';
import type { IndexEntry } from '../../numbered/queue/queue_index.js';
import type { QueueState } from '../../numbered/queue/queue_state.js';
import { decodeDigests, encodeDigests } from '../../numbered/reconciliation/section.js';
import { CURSOR_NONE } from '../../shared/cursor.js';
import type { Digest } from '../../shared/digest.js';
import {
  decodeSections,
  encodeSections,
  type SectionContent,
  SectionReader,
  SectionWriter,
  sectionParts,
} from '../../shared/sections.js';
import { decodeFeatures, FEATURES, type FeatureStates } from './features.js';
import type { GroupState } from './group_state.js';

const FEATURE_SECTIONS = Object.values(FEATURES).flatMap(({ sections }) => Object.entries(sections));
const SNAPSHOT_SECTIONS = ['queues', ...FEATURE_SECTIONS.map(([name]) => name)];
const RETENTION_SECTIONS = ['items', 'chains', 'left_out'] as const;
const QUEUES_HEADER_BYTES = 12;
const QUEUE_BYTES = 32;
const CURSOR_BYTES = 12;
const ITEMS_HEADER_BYTES = 24;
const RETAINED_QUEUE_BYTES = 12;

/** One queue in a decoded snapshot. */
export interface QueueSnapshot {
  readonly queue_id: number;
  readonly added_items: number;
  readonly added_bytes: number;
  readonly last_cursor: number;
  /** Pairs of a consumer group and its replicated cursor. */
  readonly cursors: readonly (readonly [number, number])[];
}

/** A decoded snapshot: the replicated state of a Paxos group. */
export interface Snapshot {
  readonly features: FeatureStates;
  readonly last_cursor: number;
  readonly queues: readonly QueueSnapshot[];
}

/** A decoded retention record: the items of a Paxos group that one replica keeps. */
export interface GroupRetention {
  /** The retained item with the lowest cursor, or null if no item is retained. */
  readonly first: Pick<IndexEntry, 'cursor' | 'instance' | 'offset'> | null;
  /** The cursor of the oldest retained item, by queue id. */
  readonly first_cursors: ReadonlyMap<number, number>;
  /** The digest of all items before the oldest retained one, by queue id. Absent if that digest is unknown. */
  readonly digests: ReadonlyMap<number, Digest>;
  /** Items in the log, from `first` on, that were not appended to a queue. */
  readonly skipped: SkippedItems;
}

/**
 * Encodes the replicated state of a Paxos group. This blocks the event loop, so the section "queues" is written without
 * allocating for each queue or cursor.
 */
export function encodeSnapshot(group: GroupState): Uint8Array[] {
  const sections = new Map<string, SectionContent>();
  sections.set('queues', encodeQueues(group.sortedQueues(), group.last_cursor));
  for (const [name, encode] of FEATURE_SECTIONS) sections.set(name, encode(group));
  return sectionParts(sections);
}

function encodeQueues(queues: readonly QueueState[], last_cursor: number): Uint8Array {
  const writer = new SectionWriter(QUEUES_HEADER_BYTES + queues.length * (QUEUE_BYTES + CURSOR_BYTES));
  writer.counted().u64(last_cursor);
  let written = 0;
  const cursors = new SortedCursors();
  for (const { queue_id, index, cursors: replicated, added_items, added_bytes } of queues) {
    cursors.take(replicated);
    // A Get may have created an unused queue on this replica only. Omit it, so that all replicas write the same bytes.
    if (added_items === 0 && cursors.count === 0) continue;
    written += 1;
    writer.reserve(QUEUE_BYTES + cursors.count * CURSOR_BYTES);
    writer.i32(queue_id).u32(cursors.count).u64(added_items).u64(added_bytes).u64(index.lastCursor);
    for (let i = 0; i < cursors.count; i++) writer.u32(cursors.groupAt(i)).u64(cursors.prevAt(i));
  }
  return writer.finish(written);
}

/** Decodes a snapshot. Throws LOG_CORRUPT, or LOG_FORMAT if a newer release wrote it. */
export function decodeSnapshot(bytes: Uint8Array): Snapshot {
  const sections = decodeSections(bytes, 'snapshot', 'queues', SNAPSHOT_SECTIONS);
  const reader = new SectionReader(sections.get('queues') ?? new Uint8Array(0), 'snapshot');
  const count = reader.u32();
  const last_cursor = reader.u64();
  const queues: QueueSnapshot[] = [];
  for (let i = 0; i < count; i++) {
    const queue_id = reader.i32();
    const consumer_groups = reader.u32();
    const counters = { added_items: reader.u64(), added_bytes: reader.u64(), last_cursor: reader.u64() };
    const cursors: [number, number][] = [];
    for (let j = 0; j < consumer_groups; j++) cursors.push([reader.u32(), reader.u64()]);
    queues.push({ queue_id, ...counters, cursors });
  }
  reader.end();
  return { last_cursor, queues, features: decodeFeatures(sections) };
}

/** Encodes the retention record of a Paxos group. */
export function encodeRetention(group: GroupState): Uint8Array {
  const sorted = group.sortedQueues();
  return encodeSections(
    new Map([
      ['items', encodeItems(sorted)],
      ['chains', encodeDigests(sorted, group.features.audits.last_instance)],
      ['left_out', group.skipped.encode()],
    ]),
  );
}

function encodeItems(queues: readonly QueueState[]): Uint8Array {
  const writer = new SectionWriter(ITEMS_HEADER_BYTES + queues.length * RETAINED_QUEUE_BYTES);
  const { cursor, instance, offset } = firstItem(queues) ?? { cursor: 0, instance: 0, offset: 0 };
  writer.counted().u64(cursor).u64(instance).u32(offset);
  let written = 0;
  for (const { queue_id, index } of queues) {
    const { firstCursor } = index;
    if (firstCursor === null) continue;
    written += 1;
    writer.i32(queue_id).u64(firstCursor);
  }
  return writer.finish(written);
}

/** Decodes a retention record. Throws LOG_CORRUPT, or LOG_FORMAT if a newer release wrote it. */
export function decodeRetention(bytes: Uint8Array): GroupRetention {
  const sections = decodeSections(bytes, 'retention', 'items', RETENTION_SECTIONS);
  const reader = new SectionReader(sections.get('items') ?? new Uint8Array(0), 'retention');
  const count = reader.u32();
  const first = { cursor: reader.u64(), instance: reader.u64(), offset: reader.u32() };
  const first_cursors = new Map<number, number>();
  for (let i = 0; i < count; i++) first_cursors.set(reader.i32(), reader.u64());
  reader.end();
  const digests = decodeDigests(sections.get('chains'));
  const skipped = SkippedItems.decode(sections.get('left_out'));
  return { first: first.cursor === CURSOR_NONE ? null : first, first_cursors, digests, skipped };
}

/** The retained item with the lowest cursor, or null. */
export function firstItem(queues: readonly QueueState[]): IndexEntry | null {
  let lowest: IndexEntry | null = null;
  for (const { index } of queues) {
    const { first } = index;
    if (first !== null && (lowest === null || first.cursor < lowest.cursor)) lowest = first;
  }
  return lowest;
}

/** A reusable buffer that sorts the replicated cursors of one queue by consumer group. */
class SortedCursors {
  count = 0;
  readonly #groups = new Uint32Array(CONSUMER_GROUP_MAX);
  readonly #prevs = new Float64Array(CONSUMER_GROUP_MAX);

  take(cursors: QueueCursors): void {
    this.count = 0;
    cursors.forEachReplicated((consumer_group, prev) => this.#insert(consumer_group, prev));
  }

  groupAt(i: number): number {
    return this.#groups[i] ?? 0;
  }

  prevAt(i: number): number {
    return this.#prevs[i] ?? 0;
  }

  #insert(consumer_group: number, prev: number): void {
    let at = this.count;
    for (; at > 0 && this.groupAt(at - 1) > consumer_group; at--) {
      this.#groups[at] = this.groupAt(at - 1);
      this.#prevs[at] = this.prevAt(at - 1);
    }
    this.#groups[at] = consumer_group;
    this.#prevs[at] = prev;
    this.count += 1;
  }
}

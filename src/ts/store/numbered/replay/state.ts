/**
 * The snapshot section "replays":
 *
 *   records u32 | identities u32 | identities x (bytes u32, ASCII) |
 *   records x (queue i32, consumer group u32, target u64, through u64), by ascending queue and consumer group
 *
 * The section "replay_gaps" lists the replays that skipped items:
 *
 *   records u32 | records x (queue i32, consumer group u32, items u64), in the same order
 */

import { CURSOR_NONE } from '../../shared/cursor.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { ReplayEntry } from './command.js';

const RECORD_BYTES = 24;
const GAP_BYTES = 16;

/** The newest replay of a queue for a consumer group. */
export type ReplayRecord = Pick<ReplayEntry, 'queue_id' | 'consumer_group' | 'target' | 'through'>;

/** The replicated replay history of one Paxos group: the latest replay of each queue and consumer group. */
export class GroupReplays {
  /**
   * The hashes of the configuration's `replay_infos` entries that have run, in log order. ../retention/absent_groups.ts
   * also stores `polled:<consumer group>` here, for each consumer group that has polled.
   */
  readonly identities = new Set<string>();
  readonly #records = new Map<string, ReplayRecord>();
  /** Number of items that a replay could not deliver again, keyed like `#records`. */
  readonly #skipped = new Map<string, number>();

  record({ queue_id, consumer_group, target, through }: ReplayRecord): void {
    const key = keyOf(queue_id, consumer_group);
    this.#records.set(key, { queue_id, consumer_group, target, through });
    this.#skipped.delete(key);
  }

  /** Whether a queue was ever replayed for a consumer group. */
  has(queue_id: number, consumer_group: number): boolean {
    return this.#records.has(keyOf(queue_id, consumer_group));
  }

  /** Whether the latest replay has items left for a consumer group that is at `cursor`. */
  isInProgress(queue_id: number, consumer_group: number, cursor: number): boolean {
    return cursor < (this.#records.get(keyOf(queue_id, consumer_group))?.through ?? CURSOR_NONE);
  }

  /** The cursor up to which an absent consumer group's items have expired, or 0; see ../retention/absent_groups.ts. */
  expiredThrough(queue_id: number, consumer_group: number): number {
    const record = this.#records.get(keyOf(queue_id, consumer_group));
    return record?.through === CURSOR_NONE ? record.target : CURSOR_NONE;
  }

  /**
   * Counts items after `cursor` that a consumer group missed because its master had already trimmed them. They count
   * only if a replay was still in progress at `cursor`.
   */
  countSkipped(queue_id: number, consumer_group: number, cursor: number, items: number): void {
    if (!this.isInProgress(queue_id, consumer_group, cursor)) return;
    this.#skipped.set(keyOf(queue_id, consumer_group), this.skippedItems(queue_id, consumer_group) + items);
  }

  /** Number of items that the latest replay of a queue and consumer group skipped. */
  skippedItems(queue_id: number, consumer_group: number): number {
    return this.#skipped.get(keyOf(queue_id, consumer_group)) ?? 0;
  }

  records(): ReplayRecord[] {
    const order = (one: ReplayRecord, other: ReplayRecord): number =>
      one.queue_id === other.queue_id ? one.consumer_group - other.consumer_group : one.queue_id - other.queue_id;
    return [...this.#records.values()].sort(order);
  }

  encode(): Uint8Array {
    const records = this.records();
    if (records.length === 0 && this.identities.size === 0) return new Uint8Array(0);
    const writer = new SectionWriter(8 + records.length * RECORD_BYTES);
    writer.counted().u32(this.identities.size);
    for (const identity of this.identities) {
      writer.reserve(4 + identity.length);
      writer.u32(identity.length).raw(Buffer.from(identity, 'ascii'));
    }
    writer.reserve(records.length * RECORD_BYTES);
    for (const { queue_id, consumer_group, target, through } of records) {
      writer.i32(queue_id).u32(consumer_group).u64(target).u64(through);
    }
    return writer.finish(records.length);
  }

  encodeGaps(): Uint8Array {
    const gaps = this.records().filter(
      ({ queue_id, consumer_group }) => this.skippedItems(queue_id, consumer_group) > 0,
    );
    if (gaps.length === 0) return new Uint8Array(0);
    const writer = new SectionWriter(4 + gaps.length * GAP_BYTES).counted();
    for (const { queue_id, consumer_group } of gaps) {
      writer.i32(queue_id).u32(consumer_group).u64(this.skippedItems(queue_id, consumer_group));
    }
    return writer.finish(gaps.length);
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined, gaps: Uint8Array | undefined): GroupReplays {
    const replays = new GroupReplays();
    if (section === undefined) return replays;
    const reader = new SectionReader(section, 'snapshot');
    const records = reader.u32();
    for (let left = reader.u32(); left > 0; left -= 1) {
      replays.identities.add(Buffer.from(reader.bytes(reader.u32())).toString('ascii'));
    }
    for (let i = 0; i < records; i += 1) {
      replays.record({
        queue_id: reader.i32(),
        consumer_group: reader.u32(),
        target: reader.u64(),
        through: reader.u64(),
      });
    }
    reader.end();
    if (gaps !== undefined) replays.#decodeGaps(new SectionReader(gaps, 'snapshot'));
    return replays;
  }

  #decodeGaps(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= 1) {
      this.#skipped.set(keyOf(reader.i32(), reader.u32()), reader.u64());
    }
    reader.end();
  }
}

function keyOf(queue_id: number, consumer_group: number): string {
  return `${queue_id}:${consumer_group}`;
}

import { assert } from '../../errors.js';
import { RecordKind } from '../engine.js';
import { RECORD_HEADER_BYTES, recordBytes, SEGMENT_HEADER_BYTES } from '../format/format.js';
import { EntryIndex } from './entry_index.js';
import type { SegmentFile } from './segment_file.js';
import { StateTable } from './state_table.js';

/**
 * A segment file and its live-record accounting. A record is live until it is superseded or truncated. Only
 * `LogContents` may change the live counts, because it maintains their totals.
 */
export interface Segment {
  readonly id: number;
  readonly file: SegmentFile;
  readonly size_bytes: number;
  /** Records that the entry index or the state table points to. */
  live_records: number;
  live_bytes: number;
  /** Number of damaged ranges with an unknown key. They might hold live records, so the segment is never removed. */
  unreadable: number;
  /** Offsets of damaged live records. Compaction neither drops nor copies them. */
  readonly damaged: Set<number>;
  readers: number;
  /** The segment was removed from the log. Its file is closed when the last reader is done. */
  retired: boolean;
}

/** A record's key and location. */
export interface LocatedRecord {
  readonly kind: number;
  readonly group: number;
  readonly instance: number;
  readonly segment: number;
  readonly offset: number;
  readonly body_bytes: number;
}

/** The in-memory view of a log: its entry index, its state records, and the live data in each segment. */
export class LogContents {
  readonly entries = new EntryIndex();
  readonly states = new StateTable();
  /** In the order of their ids. */
  readonly segments = new Map<number, Segment>();
  private size_bytes = 0;
  private live = 0;
  /** Number of segments without live or unreadable records, possibly including the newest. */
  private dead = 0;
  private readonly markDead = (id: number, offset: number, body_bytes: number): void => {
    const segment = this.segment(id);
    const bytes = recordBytes(body_bytes);
    segment.live_records--;
    segment.live_bytes -= bytes;
    segment.damaged.delete(offset);
    this.live -= bytes;
    if (isDead(segment)) this.dead++;
  };

  /** Total size of the live records. */
  get live_bytes(): number {
    return this.live;
  }

  /** Bytes of all segment files. */
  get segment_bytes(): number {
    return this.size_bytes;
  }

  groups(): number[] {
    const groups = new Set(this.entries.groups());
    for (const group of this.states.groups()) groups.add(group);
    return [...groups].sort((a, b) => a - b);
  }

  segment(id: number): Segment {
    const segment = this.segments.get(id);
    assert(segment !== undefined, `segment ${id} is known`);
    return segment;
  }

  addSegment(id: number, file: SegmentFile, size_bytes: number): Segment {
    assert(!this.segments.has(id), `segment ${id} is new`);
    const counts = { live_records: 0, live_bytes: 0, unreadable: 0, damaged: new Set<number>(), readers: 0 };
    const segment: Segment = { id, file, size_bytes, ...counts, retired: false };
    this.segments.set(id, segment);
    this.size_bytes += size_bytes;
    this.dead++;
    return segment;
  }

  removeSegment(segment: Segment): void {
    this.segments.delete(segment.id);
    this.size_bytes -= segment.size_bytes;
    if (isDead(segment)) this.dead--;
  }

  /** Notes damage whose record key is unknown. The segment is then never removed. */
  noteUnreadable(segment: Segment): void {
    if (isDead(segment)) this.dead--;
    segment.unreadable++;
  }

  /** Records that the live record at `offset` is damaged. */
  noteDamaged(segment: Segment, offset: number): void {
    segment.damaged.add(offset);
  }

  /** Indexes a record, superseding any older one with its key. Pass a state record's `body`, or null if damaged. */
  put(record: LocatedRecord, body: Buffer | null): void {
    const { kind, group, instance, segment: id, offset, body_bytes } = record;
    const segment = this.segment(id);
    const bytes = recordBytes(body_bytes);
    if (isDead(segment)) this.dead--;
    segment.live_records++;
    segment.live_bytes += bytes;
    this.live += bytes;
    if (kind === RecordKind.entry) {
      this.entries.set(group, instance, id, offset, body_bytes, this.markDead);
      return;
    }
    const previous = this.states.set(group, instance, { segment: id, offset, body_bytes, body });
    if (previous !== null) this.markDead(previous.segment, previous.offset, previous.body_bytes);
  }

  /** Whether the record at this location is the current version of its key. */
  isLive({ kind, group, instance, segment, offset }: LocatedRecord): boolean {
    const location = this.locationOf(kind, group, instance);
    return location !== null && location.segment === segment && location.offset === offset;
  }

  /** The segment that holds the current version of a key, or 0 if there is none. */
  segmentOf(kind: number, group: number, instance: number): number {
    return this.locationOf(kind, group, instance)?.segment ?? 0;
  }

  truncate(group: number, before: number): void {
    this.entries.truncate(group, before, this.markDead);
  }

  /** The segments before `active` that can be removed. */
  deadBefore(active: number): Segment[] {
    // Fast path: this runs at every commit, and a log may have thousands of segments.
    if (this.dead === (isDead(this.segment(active)) ? 1 : 0)) return [];
    return [...this.segments.values()].filter((segment) => segment.id < active && isDead(segment));
  }

  /**
   * Picks the sealed segment (one before `active`) with the fewest live bytes for compaction. Returns null if the
   * sealed segments take at most twice their live bytes plus `slack_bytes`, or if none of them qualifies.
   */
  sparseBefore(active: number, slack_bytes: number): Segment | null {
    const { size_bytes, live_bytes } = this.segment(active);
    const sparse = this.size_bytes - size_bytes > 2 * (this.live - live_bytes) + slack_bytes;
    if (!sparse) return null;
    let sparsest: Segment | null = null;
    for (const segment of this.segments.values()) {
      if (segment.id >= active || segment.unreadable > 0 || segment.damaged.size > 0) continue;
      if (!isWorthCompacting(segment)) continue;
      if (sparsest === null || segment.live_bytes < sparsest.live_bytes) sparsest = segment;
    }
    return sparsest;
  }

  async closeFiles(): Promise<void> {
    for (const segment of this.segments.values()) await segment.file.close();
  }

  private locationOf(kind: number, group: number, instance: number): { segment: number; offset: number } | null {
    return kind === RecordKind.entry ? this.entries.get(group, instance) : this.states.latest(group, instance);
  }
}

function isDead({ live_records, unreadable }: Segment): boolean {
  return live_records === 0 && unreadable === 0;
}

/**
 * Whether at most half of the segment's capacity is live. Copies of a fuller segment might pack no better than the
 * original, so compaction could copy the same records forever.
 */
function isWorthCompacting({ size_bytes, live_bytes }: Segment): boolean {
  return 2 * live_bytes <= size_bytes - SEGMENT_HEADER_BYTES - RECORD_HEADER_BYTES;
}

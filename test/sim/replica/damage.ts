/** Corrupts the durable part of a simulated log, where the log guarantees to detect corruption. */
import { RecordKind } from '../../../src/ts/wal/engine.js';
import {
  RECORD_HEADER_BYTES,
  recordBytes,
  SEGMENT_HEADER_BYTES,
  segmentName,
  segmentSeed,
} from '../../../src/ts/wal/format/format.js';
import { MARKS_NAME, readMarks } from '../../../src/ts/wal/format/marks.js';
import { type ScannedRecord, scanSegment } from '../../../src/ts/wal/format/segment_scan.js';
import type { Random } from '../../support/random.js';
import { type Inode, SECTOR_BYTES, type SimDisk } from '../../wal/sim_disk.js';

/**
 * Probability of corrupting the last END_BYTES of the log. Corruption there looks like a torn write, and the log can
 * tell the two apart only through its marks file, which records how far the log is durable.
 */
const AT_END_CHANCE = 0.7;
const END_BYTES = 300;
/** Most of this many newest entries are known to be chosen, and are not truncated yet. */
const RECENT_ENTRIES = 20;

/** A segment and its durable end according to the marks file. Corruption after `end` looks like a torn write. */
interface DurableSegment {
  readonly segment: number;
  readonly inode: Inode;
  readonly end: number;
}

/** An intact, durable record. */
export interface Target extends ScannedRecord {
  readonly in: DurableSegment;
  /** True if no later intact record has the same kind, group and instance. */
  readonly is_latest: boolean;
}

/**
 * Flips two bits of one byte, because the log can correct a single flipped bit from its checksum. Returns a
 * description, or null if the log has no durable segment.
 */
export function damage(disk: SimDisk, identity: Uint8Array, random: Random): string | null {
  const segments = durableSegments(disk, identity);
  const newest = segments.at(-1);
  if (newest === undefined) return null;
  const at_end = random.chance(AT_END_CHANCE);
  const { segment, inode, end } = at_end ? newest : random.pick(segments);
  const at = random.integer(at_end ? Math.max(0, end - END_BYTES) : 0, end - 1);
  xor(inode, at, 0b11 << random.integer(0, 6));
  return `two bits at byte ${at} of segment ${segment}`;
}

/**
 * Like `damage`, in the body of a recent entry of one of `groups` Paxos groups. The replica must then fetch that entry
 * before the group serves. Damage at a random place rarely has this effect.
 */
export function damageEntry(disk: SimDisk, identity: Uint8Array, groups: number, random: Random): string | null {
  const entries = targetsOf(disk, identity).filter(
    ({ kind, group, is_latest }) => kind === RecordKind.entry && group < groups && is_latest,
  );
  if (entries.length === 0) return null;
  const target = random.pick(entries.slice(-RECENT_ENTRIES));
  const at = target.offset + RECORD_HEADER_BYTES + random.integer(0, target.body_bytes - 1);
  xor(target.in.inode, at, 0b11 << random.integer(0, 6));
  return `two bits in the body of ${keyOf(target)}`;
}

/** Lists the intact records of a log, oldest first. Skips records whose repair is not durable yet. */
export function targetsOf(disk: SimDisk, identity: Uint8Array): Target[] {
  const found: Omit<Target, 'is_latest'>[] = [];
  for (const each of durableSegments(disk, identity)) {
    const { segment, inode, end } = each;
    scanSegment(inode.bytes(), segment, segmentSeed(identity, segment), end, (record) => {
      const record_end = record.offset + recordBytes(record.body_bytes);
      const is_pending = inode.pending.some(
        ({ position, bytes }) => position < record_end && record.offset < position + bytes.length,
      );
      if (!record.damaged && record_end <= end && !is_pending) found.push({ in: each, ...record });
    });
  }
  const latest = new Map(found.map((record) => [keyOf(record), record]));
  return found.map((record) => ({ is_latest: latest.get(keyOf(record)) === record, ...record }));
}

/** Returns a record's kind, group and instance as text. */
export function keyOf({ kind, group, instance }: ScannedRecord): string {
  return `${kind === RecordKind.entry ? 'entry' : 'state'} ${instance} of group ${group}`;
}

/** Flips one bit among the first `bytes` of a record, and returns a description for the trace. */
export function flipBit(target: Target, bytes: number, random: Random): string {
  const at = random.integer(0, bytes - 1);
  xor(target.in.inode, target.offset + at, 1 << random.integer(0, 7));
  return `byte ${at} of ${keyOf(target)} at offset ${target.offset} of segment ${target.in.segment}`;
}

/** Zeroes the durable part of the sector in which a record begins, and returns that range. */
export function eraseSector({ offset, in: { inode, end } }: Target): { readonly from: number; readonly to: number } {
  const from = Math.max(SEGMENT_HEADER_BYTES, offset - (offset % SECTOR_BYTES));
  const to = Math.min(end, from + SECTOR_BYTES);
  rot(inode, Buffer.alloc(to - from), from);
  return { from, to };
}

function durableSegments(disk: SimDisk, identity: Uint8Array): DurableSegment[] {
  const marks = disk.find(MARKS_NAME)?.durable;
  const record = marks === undefined ? null : readMarks(marks, identity).record;
  if (record === null) return [];
  const { durable } = record;
  return record.segments.flatMap((segment) => {
    const inode = segment <= durable.segment ? disk.find(segmentName(segment)) : null;
    return inode === null ? [] : [{ segment, inode, end: segment === durable.segment ? durable.offset : inode.size }];
  });
}

function xor(inode: Inode, at: number, mask: number): void {
  const byte = Buffer.alloc(1);
  inode.read(byte, at);
  rot(inode, Buffer.of(byte.readUInt8() ^ mask), at);
}

/** Changes the cached and the durable bytes, and leaves pending writes pending. */
function rot(inode: Inode, bytes: Buffer, at: number): void {
  inode.write(bytes, at);
  inode.settle(new Set(inode.pending.slice(-1)));
}

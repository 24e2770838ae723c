/**
 * Scans one segment file for its records and its end, and classifies invalid bytes as a torn tail (a last write that a
 * crash left unfinished) or as corruption.
 *
 * A batch is the set of records that share one write and one sync. It is written only after the previous batch is
 * durable. An invalid record is therefore corruption if a later record belongs to a batch that began after it (the
 * header's `batch` field), if the log's marks file records it as durable, or if the segment is not the newest.
 * Otherwise it lies in the last batch, which may never have become durable. It is then a torn tail, and is discarded
 * together with everything after it.
 */

import { type CorruptRecord, RecordKind } from '../engine.js';
import { crc32c } from './crc32c.js';
import {
  EngineKind,
  emptyHeader,
  FLAG_CONTINUES,
  RECORD_HEADER_BYTES,
  type RecordHeader,
  readRecordHeader,
  recordBytes,
  SEGMENT_HEADER_BYTES,
} from './format.js';

/**
 * A record with a valid header. `damaged` means that its body, its padding or its link (its copy of the previous
 * header's checksum) is invalid.
 */
export interface ScannedRecord {
  readonly kind: number;
  readonly group: number;
  readonly instance: number;
  readonly offset: number;
  readonly body_bytes: number;
  readonly damaged: boolean;
}

/** The check that failed at an offset of a segment. */
export type Fault = 'header' | 'link' | 'length' | 'body' | 'padding' | 'no seal';

/** The location of a fault, and the check that failed there. */
export interface FaultLocation extends CorruptRecord {
  readonly fault: Fault;
}

/** The result of scanning a segment. */
export interface SegmentScan {
  /** Offset after the last record, where the next record would be written. */
  readonly end: number;
  /** Checksum of the last header: the link of the next record. */
  readonly link: number;
  /** The segment is sealed, or damaged up to its end. No record may be appended to it. */
  readonly ended: boolean;
  /** Length of the torn tail, from `end` through the last valid record header. */
  readonly torn_bytes: number;
  /** Where the torn tail became unreadable, or null if there is none. */
  readonly torn: FaultLocation | null;
  /** The segment ends with a seal, the record that closes a full segment. */
  readonly sealed: boolean;
  readonly corrupt: readonly FaultLocation[];
}

/**
 * Scans the bytes of a segment file and calls `deliver` for each entry and state record, in order.
 *
 * @param durable_end everything before this offset was durable: taken from the marks file for the newest segment,
 *   infinite for the others
 */
export function scanSegment(
  bytes: Buffer,
  segment: number,
  seed: number,
  durable_end: number,
  deliver: (record: ScannedRecord) => void,
): SegmentScan {
  const header = emptyHeader();
  const corrupt: FaultLocation[] = [];
  /** Records of an append whose last record has not been seen yet. */
  const unfinished: ScannedRecord[] = [];
  let at = SEGMENT_HEADER_BYTES;
  let appendStart = at;
  let appendLink = seed;
  let link = seed;
  let chained = true;
  let sealed = false;
  let torn: FaultLocation | null = null;
  /** Cached result of `headersAfter`, so that each fault does not rescan the rest of the segment. */
  let later: LaterHeaders | null = null;

  const deliverAppend = (): void => {
    for (const record of unfinished) deliver(record);
    unfinished.length = 0;
    appendStart = at;
    appendLink = link;
  };
  const wasDurable = (position: number): boolean => {
    if (position < durable_end) return true;
    if (later === null || position >= later.batch) later = headersAfter(bytes, position, seed);
    return position < later.batch;
  };

  while (!sealed && at < bytes.length) {
    const valid = readRecordHeader(bytes, at, at, seed, header);
    const unlinked = valid && chained && header.link !== link;
    const fault = !valid ? 'header' : unlinked ? 'link' : bodyFault(bytes, at, header);
    if (fault !== null) {
      // A broken link means that an earlier record was lost, whose key is unknown. Fillers (kind `mark`) and seals have
      // no key either.
      const keyed = valid && !unlinked && (header.kind === RecordKind.entry || header.kind === RecordKind.state);
      const { group, instance } = keyed ? header : { group: null, instance: null };
      const location: FaultLocation = { segment, offset: at, group, instance, fault };
      if (!wasDurable(at)) {
        torn = location;
        break;
      }
      corrupt.push(location);
    }
    chained = valid;
    if (!valid) {
      at = nextHeader(bytes, at + 8, seed, header);
      deliverAppend();
      continue;
    }
    if (header.kind === EngineKind.seal) sealed = true;
    else if (header.kind !== EngineKind.mark) unfinished.push(toScanned(header, at, fault !== null));
    at += recordBytes(header.body_bytes);
    link = header.header_crc;
    if ((header.flags & FLAG_CONTINUES) !== 0) continue;
    deliverAppend();
  }
  // Version 1 segments grow with each append, so an unsealed segment may end exactly at the end of its file.
  const is_appendable = !sealed && (at < bytes.length || (at === bytes.length && chained && at >= durable_end));
  if (!is_appendable) {
    // A segment that was finished must end with a seal. Without one, records are missing.
    if (!sealed && chained) corrupt.push({ segment, offset: at, group: null, instance: null, fault: 'no seal' });
    deliverAppend();
    return { end: at, link, ended: true, torn_bytes: 0, torn: null, sealed, corrupt };
  }
  const torn_bytes = tornEnd(bytes, appendStart, at, seed) - appendStart;
  if (torn_bytes === 0) torn = null;
  return { end: appendStart, link: appendLink, ended: false, torn_bytes, torn, sealed, corrupt };
}

/**
 * Yields the offsets of the valid record headers in [from, through), decoding each into `header`. Skips unreadable
 * ranges and stops after a seal.
 */
export function* headersOf(
  bytes: Buffer,
  seed: number,
  from: number,
  through: number,
  header: RecordHeader,
): Generator<number, void, void> {
  let at = from;
  while (at < through) {
    if (!readRecordHeader(bytes, at, at, seed, header)) at = nextHeader(bytes, at + 8, seed, header);
    if (at >= through) return;
    const next = at + recordBytes(header.body_bytes);
    const last = header.kind === EngineKind.seal;
    yield at;
    if (last) return;
    at = next;
  }
}

function toScanned(header: RecordHeader, offset: number, damaged: boolean): ScannedRecord {
  const { kind, group, instance, body_bytes } = header;
  return { kind, group, instance, offset, body_bytes, damaged };
}

function bodyFault(bytes: Buffer, at: number, header: RecordHeader): Fault | null {
  const start = at + RECORD_HEADER_BYTES;
  const end = start + header.body_bytes;
  const padded = at + recordBytes(header.body_bytes);
  if (padded > bytes.length) return 'length';
  if (crc32c(bytes, start, end) !== header.body_crc) return 'body';
  for (let padding = end; padding < padded; padding++) if (bytes[padding] !== 0) return 'padding';
  return null;
}

/** Offset of the first valid header at or after `from`, or `bytes.length` if there is none. */
function nextHeader(bytes: Buffer, from: number, seed: number, header: RecordHeader): number {
  for (let at = from; at + RECORD_HEADER_BYTES <= bytes.length; at += 8) {
    if (readRecordHeader(bytes, at, at, seed, header)) return at;
  }
  return bytes.length;
}

interface LaterHeaders {
  /**
   * The highest `batch` of these headers, but at least the `position` passed to `headersAfter`. Everything before it
   * was durable.
   */
  readonly batch: number;
  /** The end of the last header, or that `position` if there is no header. */
  readonly end: number;
}

/** Summarises the valid headers after `position`. */
function headersAfter(bytes: Buffer, position: number, seed: number): LaterHeaders {
  const header = emptyHeader();
  let at = nextHeader(bytes, position + 8, seed, header);
  let batch = position;
  let end = position;
  while (at < bytes.length) {
    batch = Math.max(batch, header.batch);
    end = at + RECORD_HEADER_BYTES;
    at = nextHeader(bytes, at + 8, seed, header);
  }
  return { batch, end };
}

/** End of the torn tail that begins at `start` and has its first fault at `bad`: the end of its last valid header. */
function tornEnd(bytes: Buffer, start: number, bad: number, seed: number): number {
  const { end } = headersAfter(bytes, bad, seed);
  if (end > bad) return end;
  const header = emptyHeader();
  const isBadHeaderValid = readRecordHeader(bytes, bad, bad, seed, header);
  return isBadHeaderValid ? bad + RECORD_HEADER_BYTES : Math.max(start, bad);
}

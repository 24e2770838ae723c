/**
 * The write queue of the portable engine. A record's offset, checksums and link (the checksum of the previous record's
 * header) are assigned at append time, before the earlier records are on disk. That is safe because batches are written
 * in order, and after a failed batch the log writes nothing more.
 */
import { viewOf } from '../../common/encoding/data_view.js';
import { assert, PhxError } from '../../errors.js';
import type { LogRecord } from '../engine.js';
import { crc32cOfView } from '../format/crc32c.js';
import {
  checkKey,
  decodeRecordHeader,
  EngineKind,
  emptyHeader,
  FLAG_CONTINUES,
  RECORD_HEADER_BYTES,
  recordBytes,
  SEGMENT_HEADER_BYTES,
  segmentSeed,
  writeRecordHeader,
} from '../format/format.js';

/** Maximum size of a batch, unless a single append is larger. */
const BATCH_BYTES_MAX = 8 * 1024 * 1024;

/** Appends are refused if they would take the unwritten bytes above this limit. */
const PENDING_BYTES_MAX = 256 * 1024 * 1024;

const BATCH_BYTES_INITIAL = 64 * 1024;
const BATCH_BYTES_KEPT_MAX = 4 * 1024 * 1024;

/** Called once per append: with null when it is durable, or with the error. */
export type AppendDone = (error: Error | null) => void;

/** The position and link of the next record. */
export interface LogTail {
  readonly segment: number;
  readonly offset: number;
  readonly link: number;
  /** The segment is sealed (closed by a final seal record), and there was no disk space for the next one. */
  readonly sealed: boolean;
}

/** Consecutive encoded records of one segment, which share one write and one sync. */
export interface Batch {
  readonly segment: number;
  readonly start: number;
  buffer: Buffer;
  /** A view of `buffer`. Writing numbers through it is faster than through Buffer's methods. */
  view: DataView;
  used_bytes: number;
  readonly done: AppendDone[];
  /** The source segment if the records are compaction copies, and 0 otherwise. */
  readonly copied_from: number;
}

/** Encodes records into batches. Appends that arrive while one batch is being written form the next (group commit). */
export class AppendQueue {
  private readonly identity: Uint8Array;
  private readonly segment_bytes: number;
  private readonly batches: Batch[] = [];
  /** The buffer of a written batch, kept for reuse. */
  private spare: Buffer | null = null;
  private segment: number;
  private offset: number;
  private link: number;
  private seed: number;
  /** The log was opened with a sealed newest segment, and nothing has been appended since. */
  private sealed: boolean;
  private pending_bytes = 0;
  private readonly mayRotate: () => boolean;

  /** `mayRotate` returns false if there is no disk space for another segment. */
  constructor(identity: Uint8Array, segment_bytes: number, tail: LogTail, mayRotate: () => boolean) {
    this.identity = identity;
    this.mayRotate = mayRotate;
    this.segment_bytes = segment_bytes;
    this.segment = tail.segment;
    this.offset = tail.offset;
    this.link = tail.link;
    this.sealed = tail.sealed;
    this.seed = segmentSeed(identity, tail.segment);
  }

  /**
   * Queues the records as one atomic append, and returns their size on disk.
   *
   * @throws PhxError SIZE_TOO_LARGE if the records do not fit into one segment, PROPOSE_FAST_REJECT if the queue is
   *   full, LOG_FULL if they need another segment and there is no space for it; nothing is queued then
   */
  append(records: readonly LogRecord[], done: AppendDone): number {
    const bytes = this.measure(records);
    this.rotateIfFull(bytes, 0);
    const batch = this.openBatch(bytes, 0);
    let at = 0;
    for (const record of records) {
      at++;
      this.frame(batch, record.kind, at < records.length ? FLAG_CONTINUES : 0, record);
    }
    batch.done.push(done);
    return bytes;
  }

  /**
   * Queues compaction copies of records from segment `copied_from`. Each is a separate append, and they never share a
   * batch with new records. `records` must not be empty. If space is low, the caller must check `fits` first.
   */
  appendCopies(records: readonly LogRecord[], copied_from: number, done: AppendDone): void {
    let batch: Batch | null = null;
    for (const record of records) {
      const bytes = recordBytes(bodyBytes(record.body));
      this.rotateIfFull(bytes, copied_from);
      batch = this.openBatch(bytes, copied_from);
      this.frame(batch, record.kind, 0, record);
    }
    assert(batch !== null, 'there is something to copy');
    batch.done.push(done);
  }

  /** Whether records with a total size of `bytes`, and a seal, fit into the current segment. */
  fits(bytes: number): boolean {
    return !this.sealed && this.offset + bytes + RECORD_HEADER_BYTES <= this.segment_bytes;
  }

  /** How many more bytes of records fit into the current segment. */
  get tail_bytes(): number {
    return this.sealed ? 0 : Math.max(0, this.segment_bytes - this.offset - RECORD_HEADER_BYTES);
  }

  /** Adds the keys of all queued records to `keys`. */
  addKeysTo(keys: RecordKeys): void {
    for (const batch of this.batches) keys.addBatch(batch);
  }

  /** Removes and returns the oldest batch. The caller returns its buffer with `recycle`. */
  take(): Batch | null {
    const batch = this.batches.shift() ?? null;
    if (batch !== null) this.pending_bytes -= batch.used_bytes;
    return batch;
  }

  recycle(batch: Batch): void {
    if (batch.buffer.length <= BATCH_BYTES_KEPT_MAX) this.spare = batch.buffer;
  }

  private measure(records: readonly LogRecord[]): number {
    let bytes = 0;
    for (const record of records) {
      checkKey(record.kind, record.group, record.instance);
      bytes += recordBytes(bodyBytes(record.body));
    }
    checkAppendSize(bytes, this.segment_bytes, this.pending_bytes);
    return bytes;
  }

  /** Seals the current segment and starts the next one if `bytes` do not fit. */
  private rotateIfFull(bytes: number, copied_from: number): void {
    if (bytes === 0 || this.fits(bytes)) return;
    if (!this.mayRotate()) {
      const message = 'the newest segment of the log is full, and the disk has no space for another';
      throw new PhxError('LOG_FULL', message, { retryable: true });
    }
    if (!this.sealed) this.frame(this.openBatch(RECORD_HEADER_BYTES, copied_from), EngineKind.seal, 0, NO_RECORD);
    this.sealed = false;
    this.segment++;
    this.offset = SEGMENT_HEADER_BYTES;
    this.seed = segmentSeed(this.identity, this.segment);
    this.link = this.seed;
  }

  /** Returns the batch for the next `bytes`, growing its buffer or starting a new batch as needed. */
  private openBatch(bytes: number, copied_from: number): Batch {
    const last = this.batches[this.batches.length - 1];
    const needed = (last?.used_bytes ?? 0) + bytes;
    const can_join = last !== undefined && last.segment === this.segment && last.copied_from === copied_from;
    if (can_join && needed <= BATCH_BYTES_MAX) {
      if (needed > last.buffer.length) {
        last.buffer = grow(last.buffer, last.used_bytes, needed);
        last.view = viewOf(last.buffer);
      }
      return last;
    }
    const reused = this.spare !== null && this.spare.length >= bytes ? this.spare : null;
    if (reused !== null) this.spare = null;
    const buffer = reused ?? Buffer.allocUnsafeSlow(Math.max(bytes, BATCH_BYTES_INITIAL));
    const batch: Batch = {
      segment: this.segment,
      start: this.offset,
      buffer,
      view: viewOf(buffer),
      used_bytes: 0,
      done: [],
      copied_from,
    };
    this.batches.push(batch);
    return batch;
  }

  private frame(batch: Batch, kind: number, flags: number, record: Omit<LogRecord, 'kind'>): void {
    const at = batch.used_bytes;
    let end = at + RECORD_HEADER_BYTES;
    for (const part of record.body) {
      batch.buffer.set(part, end);
      end += part.length;
    }
    const body_bytes = end - at - RECORD_HEADER_BYTES;
    const bytes = recordBytes(body_bytes);
    for (let padding = end; padding < at + bytes; padding++) batch.buffer[padding] = 0;
    this.link = writeRecordHeader(batch.view, at, this.offset, this.seed, {
      kind,
      flags,
      group: record.group,
      instance: record.instance,
      body_bytes,
      batch: batch.start,
      link: this.link,
      body_crc: crc32cOfView(batch.view, at + RECORD_HEADER_BYTES, end),
    });
    batch.used_bytes += bytes;
    this.offset += bytes;
    this.pending_bytes += bytes;
  }
}

/** Throws SIZE_TOO_LARGE if an append exceeds one segment, and PROPOSE_FAST_REJECT if the write queue is full. */
export function checkAppendSize(bytes: number, segment_bytes: number, pending_bytes: number): void {
  const capacity = segment_bytes - SEGMENT_HEADER_BYTES - RECORD_HEADER_BYTES;
  if (bytes > capacity) {
    throw new PhxError('SIZE_TOO_LARGE', `an append of ${bytes} bytes does not fit into a segment (${capacity})`);
  }
  if (pending_bytes + bytes > PENDING_BYTES_MAX) {
    const message = `${pending_bytes} bytes wait for the disk (limit ${PENDING_BYTES_MAX})`;
    throw new PhxError('PROPOSE_FAST_REJECT', message, { retryable: true });
  }
}

/** The error for any use of a closed log. */
export function closedError(): PhxError {
  return new PhxError('LOG_CLOSED', 'the log is closed');
}

/** A set of the keys of records that were appended but are not in the index yet. */
export class RecordKeys {
  private readonly keys = new Set<string>();

  addBatch(batch: Batch): void {
    const header = emptyHeader();
    for (let at = 0; at < batch.used_bytes; at += recordBytes(header.body_bytes)) {
      decodeRecordHeader(batch.buffer, at, header);
      this.keys.add(keyOf(header));
    }
  }

  has(record: RecordKey): boolean {
    return this.keys.has(keyOf(record));
  }
}

interface RecordKey {
  readonly kind: number;
  readonly group: number;
  readonly instance: number;
}

function keyOf({ kind, group, instance }: RecordKey): string {
  return `${kind}/${group}/${instance}`;
}

const NO_RECORD = { group: 0, instance: 0, body: [] };

function bodyBytes(body: readonly Uint8Array[]): number {
  let bytes = 0;
  for (const part of body) bytes += part.length;
  return bytes;
}

function grow(buffer: Buffer, used: number, needed: number): Buffer {
  const larger = Buffer.allocUnsafeSlow(Math.max(needed, buffer.length * 2));
  buffer.copy(larger, 0, 0, used);
  return larger;
}

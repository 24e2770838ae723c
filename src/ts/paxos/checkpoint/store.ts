import { assert, PhxError } from '../../errors.js';
import { type LogEngine, type LogRecord, RecordKind, type SpaceReservation } from '../../wal/engine.js';
import {
  CHECKPOINT_BYTES_MAX,
  CHUNK_BYTES,
  type CheckpointPayload,
  type CheckpointRecord,
  checksumOf,
  decodeRecord,
  encodeRecord,
  payloadBytes,
  payloadOf,
  SLOT_CHECKPOINT,
  shadowGroupOf,
} from './format.js';

/** Maximum size of one read of chunks. */
const READ_BYTES = 4 * 1024 * 1024;
/** Overwritten chunks free their space only segment by segment, so this many of them count as not freed. */
const UNFREED_CHUNKS = 64;

/** A checkpoint to write. Its bytes must not change until the write completes. */
export interface NewCheckpoint {
  readonly instance: number;
  /** The running checksum of all values up to `instance`. */
  readonly chain: number;
  readonly first_needed: number;
  readonly first_retained: number;
  /** The last instance that this replica applied itself. A checkpoint from a peer may cover later instances too. */
  readonly own_through: number;
  readonly configurations: readonly Uint8Array[];
  readonly state: readonly Uint8Array[];
  readonly retention: readonly Uint8Array[];
}

/** A checkpoint's record with its payload. */
export interface Checkpoint {
  readonly record: CheckpointRecord;
  readonly payload: CheckpointPayload;
}

/** Keeps a checkpoint's chunks in the log until `release`, even if a newer checkpoint replaces it. */
export interface CheckpointPin {
  readonly record: CheckpointRecord;
  release(): void;
}

/** Keeps a group's entries from the instance `from` on in the log until `release`, whatever checkpoints are written. */
export interface LogPin {
  readonly group: number;
  readonly from: number;
  release(): void;
}

/**
 * Reads and writes the checkpoints of all groups in one log. Use a single store per log. A checkpoint consists of
 * chunks, stored as log entries, and a record that points to them (format.ts).
 *
 * Crash safety rests on the order of writes: the chunks become durable, then the record that points to them, and only
 * then is older data truncated. After a crash, either the old or the new checkpoint is current and complete.
 */
export class CheckpointStore {
  readonly #log: LogEngine;
  readonly #records = new Map<number, CheckpointRecord>();
  /** For each group, the highest chunk number that this process has assigned. */
  readonly #last_chunks = new Map<number, number>();
  readonly #pins = new Map<number, Set<CheckpointPin>>();
  readonly #recently_pinned = new Map<number, Set<CheckpointRecord>>();
  /** For each group, the first instance that `keep` protects from truncation. */
  readonly #kept = new Map<number, number>();
  readonly #log_pins = new Set<LogPin>();
  /** The tail of the queue of checkpoint writes. */
  #write_queue: Promise<void> = Promise.resolve();

  constructor(log: LogEngine) {
    this.#log = log;
  }

  /** The size of the largest current checkpoint that this process has read or written. */
  get largest_bytes(): number {
    let bytes = 0;
    for (const record of this.#records.values()) bytes = Math.max(bytes, payloadBytes(record));
    return bytes;
  }

  /** The record of a group's current checkpoint, or null. Throws LOG_CORRUPT if the record is damaged. */
  record(group: number): CheckpointRecord | null {
    const known = this.#records.get(group);
    if (known !== undefined) return known;
    const bytes = this.#log.state(group, SLOT_CHECKPOINT);
    if (bytes === null) return null;
    const record = decodeRecord(bytes);
    this.#records.set(group, record);
    return record;
  }

  /**
   * Reads and verifies a group's current checkpoint, or resolves to null. Rejects with LOG_CORRUPT if any part is
   * damaged or missing: older checkpoints have been truncated, so there is no fallback.
   */
  async read(group: number): Promise<Checkpoint | null> {
    const record = this.record(group);
    if (record === null) return null;
    const bytes = new Uint8Array(payloadBytes(record));
    for (let at = 0; at < bytes.length; ) {
      const slices = await this.readAt(group, record, at, READ_BYTES);
      for (const part of slices) {
        bytes.set(part, at);
        at += part.length;
      }
    }
    return { record, payload: await payloadOf(record, bytes) };
  }

  /**
   * Reads up to `bytes_max` bytes of a current or pinned checkpoint's payload, from `offset`. The result may end early
   * at a chunk boundary. Rejects with LOG_CORRUPT.
   */
  async readAt(group: number, record: CheckpointRecord, offset: number, bytes_max: number): Promise<Uint8Array[]> {
    const total = payloadBytes(record);
    assert(offset >= 0 && offset < total && bytes_max > 0, 'a checkpoint is read within its payload');
    const end = Math.min(total, offset + bytes_max);
    const first = record.first_chunk + Math.floor(offset / CHUNK_BYTES);
    const last = record.first_chunk + Math.floor((end - 1) / CHUNK_BYTES);
    const chunks = await this.#log.readRange(shadowGroupOf(group), first, last, READ_BYTES);
    const parts: Uint8Array[] = [];
    let expected = first;
    for (const { instance, body } of chunks) {
      const start = (expected - record.first_chunk) * CHUNK_BYTES;
      if (instance !== expected || body.length !== Math.min(CHUNK_BYTES, total - start)) break;
      parts.push(body.subarray(Math.max(0, offset - start), Math.max(0, end - start)));
      expected += 1;
    }
    if (parts.length === 0) {
      throw new PhxError('LOG_CORRUPT', `group ${group}: chunk ${first} of the checkpoint is missing from the log`);
    }
    return parts;
  }

  /**
   * Writes a checkpoint, truncates the data that it replaces, and resolves to the current record. Writes of all groups
   * run one at a time, and a checkpoint older than the current one is skipped. Rejects with SIZE_TOO_LARGE,
   * PROPOSE_FAST_REJECT, LOG_FULL or another error of the log; the old checkpoint then stays current.
   */
  write(group: number, checkpoint: NewCheckpoint): Promise<CheckpointRecord> {
    const written = this.#write_queue.then(() => this.#write(group, checkpoint));
    this.#write_queue = written.then(ignore, ignore);
    return written;
  }

  async #write(group: number, checkpoint: NewCheckpoint): Promise<CheckpointRecord> {
    const current = this.record(group);
    if (current !== null && current.instance > checkpoint.instance) return current;
    const { configurations, state, retention, ...position } = checkpoint;
    const parts = [...configurations, ...state, ...retention];
    const bytes = sizeOf(parts);
    if (bytes > CHECKPOINT_BYTES_MAX) {
      throw new PhxError(
        'SIZE_TOO_LARGE',
        `a checkpoint of ${bytes} bytes exceeds the limit of ${CHECKPOINT_BYTES_MAX}`,
      );
    }
    // The chunks of an unfinished checkpoint would occupy the disk until a later checkpoint is complete, so this one
    // overwrites them. Any that it does not overwrite lie before it, and are truncated with the current checkpoint.
    const unfinished = this.#lastChunk(group) - (current?.last_chunk ?? 0);
    const overwritten = Math.min(unfinished, Math.ceil(bytes / CHUNK_BYTES));
    const first_chunk = this.#lastChunk(group) + 1 - overwritten;
    const reservation = this.#log.reserve?.reserveSpace(
      bytes - Math.max(0, overwritten - UNFREED_CHUNKS) * CHUNK_BYTES,
    );
    if (reservation === null) {
      throw new PhxError('LOG_FULL', `the disk has no space for a checkpoint of ${bytes} bytes`, { retryable: true });
    }
    this.#recently_pinned.set(group, new Set(Array.from(this.#pins.get(group) ?? [], (pin) => pin.record)));
    const checksums = { state_checksum: await checksumOf(state), checksum: await checksumOf(parts) };
    const last_chunk = await this.#writeChunks(group, first_chunk, parts, reservation).finally(() =>
      reservation?.release(),
    );
    const record = {
      first_chunk,
      last_chunk,
      configurations_bytes: sizeOf(configurations),
      state_bytes: sizeOf(state),
      retention_bytes: sizeOf(retention),
      ...checksums,
      ...position,
    };
    const body = [encodeRecord(record)];
    await appendDurably(this.#log, [{ kind: RecordKind.state, group, instance: SLOT_CHECKPOINT, body }]);
    this.#records.set(group, record);
    this.truncate(group);
    return record;
  }

  /**
   * Truncates the data that the current checkpoint replaces. Call it at startup too: truncation is not durable, so
   * truncated entries can reappear after a crash.
   */
  truncate(group: number): void {
    const record = this.record(group);
    if (record === null) return;
    let first_chunk = record.first_chunk;
    for (const pin of this.#pins.get(group) ?? []) first_chunk = Math.min(first_chunk, pin.record.first_chunk);
    let first_entry = Math.min(record.first_retained, this.#kept.get(group) ?? record.first_retained);
    for (const pin of this.#log_pins) if (pin.group === group) first_entry = Math.min(first_entry, pin.from);
    this.#log.truncate(group, first_entry);
    this.#log.truncate(shadowGroupOf(group), first_chunk);
  }

  /** Pins a group's current checkpoint. Returns null if the group has none. */
  pin(group: number): CheckpointPin | null {
    const record = this.record(group);
    if (record === null) return null;
    const pins = this.#pins.get(group) ?? new Set<CheckpointPin>();
    this.#pins.set(group, pins);
    const pin = {
      record,
      release: () => {
        if (pins.delete(pin)) this.truncate(group);
      },
    };
    pins.add(pin);
    this.#recently_pinned.set(group, new Set(this.recentlyPinned(group)).add(record));
    return pin;
  }

  /** The checkpoints of a group that have been pinned at any time since its last write began. */
  recentlyPinned(group: number): CheckpointRecord[] {
    return [...(this.#recently_pinned.get(group) ?? [])];
  }

  /** Pins entries for a backup. Peers are still served from the checkpoint's `first_retained` on. */
  pinLog(group: number, from: number): LogPin {
    const pin = {
      group,
      from,
      release: () => {
        if (this.#log_pins.delete(pin)) this.truncate(group);
      },
    };
    this.#log_pins.add(pin);
    return pin;
  }

  /**
   * Protects the entries from `from` on against truncation while a checkpoint received from a peer waits to be
   * installed. Null removes the protection.
   */
  keep(group: number, from: number | null): void {
    if (from === null) this.#kept.delete(group);
    else this.#kept.set(group, from);
  }

  /** The highest chunk number used. Unfinished checkpoints count, because their chunks can reappear after a crash. */
  #lastChunk(group: number): number {
    const found = this.#log.bounds(shadowGroupOf(group))?.last ?? 0;
    return Math.max(found, this.record(group)?.last_chunk ?? 0, this.#last_chunks.get(group) ?? 0);
  }

  /** Returns the number of the last chunk. */
  async #writeChunks(
    group: number,
    first: number,
    parts: readonly Uint8Array[],
    reservation?: SpaceReservation,
  ): Promise<number> {
    let number = first;
    for (const body of chunksOf(parts)) {
      if (reservation !== undefined) await reservation.use(sizeOf(body));
      this.#last_chunks.set(group, Math.max(number, this.#last_chunks.get(group) ?? 0));
      // Append one chunk at a time, so that the protocol's writes can interleave.
      await appendDurably(this.#log, [{ kind: RecordKind.entry, group: shadowGroupOf(group), instance: number, body }]);
      number += 1;
    }
    return number - 1;
  }
}

function ignore(): void {}

/** Appends records and resolves once they are durable. Rejects with any error of the log. */
export function appendDurably(log: LogEngine, records: readonly LogRecord[]): Promise<void> {
  return new Promise((resolve, reject) => {
    log.append(records, (error) => (error === null ? resolve() : reject(error)));
  });
}

/** The total size of some byte arrays. */
export function sizeOf(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, part) => sum + part.length, 0);
}

/** Splits the concatenated parts into chunks, without copying. */
function* chunksOf(parts: readonly Uint8Array[]): Generator<Uint8Array[]> {
  let chunk: Uint8Array[] = [];
  let free_bytes = CHUNK_BYTES;
  for (const part of parts) {
    for (let at = 0; at < part.length; ) {
      const slice = part.subarray(at, at + free_bytes);
      chunk.push(slice);
      at += slice.length;
      free_bytes -= slice.length;
      if (free_bytes > 0) continue;
      yield chunk;
      chunk = [];
      free_bytes = CHUNK_BYTES;
    }
  }
  if (chunk.length > 0) yield chunk;
}

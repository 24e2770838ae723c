import type { LogRecord } from './engine.js';

/**
 * Each record takes this many numbers in `AppendBuffer.keys`: kind (plus LAST if it ends its append), group, instance,
 * and a body descriptor. The descriptor is
 * -1 - length for a small body, and the number of parts for any other.
 */
const FIELDS = 4;
const LAST = 16;
/** Bodies up to this size are copied into one array, which is cheaper than passing each array to the addon. */
const SMALL_BYTES_MAX = 1024;

/** At these sizes the buffer is flushed before the turn ends, so that the addon's writer thread can start on it. */
const ITEMS_FULL = 512;
const BYTES_FULL = 256 * 1024;
/** Lower thresholds that apply while the writer thread is idle, so that both threads work in parallel. */
const EARLY_FLUSH_ITEMS = 32;
const EARLY_FLUSH_BYTES = 64 * 1024;
/** Scratch arrays that a very large append has grown beyond these sizes are released afterwards. */
const ITEMS_KEPT_MAX = 4 * ITEMS_FULL;
const SMALL_KEPT_MAX = 4 * BYTES_FULL;

/**
 * Buffers the appends of one event loop turn in the layout that the addon reads (crates/wal/src/node_append.rs). A call
 * into the addon costs more than copying its data, so appends are passed to it in batches.
 */
export class AppendBuffer {
  keys = new Float64Array(2 * ITEMS_FULL * FIELDS);
  items = 0;
  appends = 0;
  /** The small bodies, concatenated. */
  small = new Uint8Array(2 * BYTES_FULL);
  /** The parts of the bodies that exceed `SMALL_BYTES_MAX`. */
  parts: Uint8Array[] = [];
  private small_bytes = 0;
  private part_bytes = 0;

  get empty(): boolean {
    return this.items === 0;
  }

  get full(): boolean {
    return this.items >= ITEMS_FULL || this.bytes >= BYTES_FULL;
  }

  get is_worth_writing(): boolean {
    return this.items >= EARLY_FLUSH_ITEMS || this.bytes >= EARLY_FLUSH_BYTES;
  }

  private get bytes(): number {
    return this.small_bytes + this.part_bytes;
  }

  /** Adds one append. `bytes` holds the body length of each record. */
  add(records: readonly LogRecord[], bytes: readonly number[]): void {
    this.appends++;
    let left = records.length;
    if (left === 0) this.addKey(LAST, 0, 0, 0);
    for (const { kind, group, instance, body } of records) {
      const body_bytes = bytes[records.length - left] ?? 0;
      left--;
      const small = body_bytes <= SMALL_BYTES_MAX;
      this.addKey(left === 0 ? kind + LAST : kind, group, instance, small ? -1 - body_bytes : body.length);
      if (small) {
        this.copy(body, body_bytes);
      } else {
        for (const part of body) this.parts.push(part);
        this.part_bytes += body_bytes;
      }
    }
  }

  clear(): void {
    if (this.keys.length > ITEMS_KEPT_MAX * FIELDS) this.keys = new Float64Array(2 * ITEMS_FULL * FIELDS);
    if (this.small.length > SMALL_KEPT_MAX) this.small = new Uint8Array(2 * BYTES_FULL);
    if (this.parts.length > 0) this.parts = [];
    this.items = 0;
    this.appends = 0;
    this.small_bytes = 0;
    this.part_bytes = 0;
  }

  private addKey(kind: number, group: number, instance: number, body: number): void {
    let at = this.items * FIELDS;
    if (at === this.keys.length) {
      const larger = new Float64Array(this.keys.length * 2);
      larger.set(this.keys);
      this.keys = larger;
    }
    const keys = this.keys;
    keys[at++] = kind;
    keys[at++] = group;
    keys[at++] = instance;
    keys[at] = body;
    this.items++;
  }

  private copy(body: readonly Uint8Array[], body_bytes: number): void {
    let at = this.small_bytes;
    if (at + body_bytes > this.small.length) {
      const larger = new Uint8Array(this.small.length * 2);
      larger.set(this.small.subarray(0, at));
      this.small = larger;
    }
    for (const part of body) {
      this.small.set(part, at);
      at += part.length;
    }
    this.small_bytes = at;
  }
}

import { PhxError } from '../../errors.js';

/** The wire types of protobuf. */
export const WireType = { VARINT: 0, FIXED64: 1, BYTES: 2, GROUP_START: 3, GROUP_END: 4, FIXED32: 5 } as const;

/** The default of a `bytes` field. */
export const NO_BYTES: Uint8Array = Buffer.alloc(0);

const UINT64_MAX = 2n ** 64n - 1n;
const TAG_BYTES_MAX = 5;
const VARINT_BYTES_MAX = 10;
const GROUP_DEPTH_MAX = 100;

/**
 * Reads protobuf fields from a range of bytes without copying. It never reads outside the range, and throws PhxError
 * PROTOBUF_PARSE for malformed input.
 */
export class WireReader {
  bytes: Uint8Array;
  pos: number;
  end: number;
  /** The low and high 32 bits of the last varint, unsigned. */
  low = 0;
  high = 0;

  constructor(bytes: Uint8Array, pos = 0, end = bytes.length) {
    this.bytes = bytes;
    this.pos = pos;
    this.end = end;
  }

  /** Reads a tag: field number · 8 + wire type. */
  tag(): number {
    const start = this.pos;
    const first = this.bytes[start] ?? 0;
    // The fields 1 to 15 have tags of one byte.
    if (first >= 8 && first < 0x80 && start < this.end) {
      this.pos = start + 1;
      return first;
    }
    this.varint();
    const tag = this.low;
    if (this.high !== 0 || tag >>> 3 === 0 || this.pos - start > TAG_BYTES_MAX) throw malformed('tag', start);
    return tag;
  }

  /** Reads a varint into `low` and `high`. */
  varint(): void {
    const { bytes, end } = this;
    const start = this.pos;
    const first = bytes[start] ?? 0;
    if (first < 0x80 && start < end) {
      this.low = first;
      this.high = 0;
      this.pos = start + 1;
      return;
    }
    const second = bytes[start + 1] ?? 0;
    if (second < 0x80 && start + 1 < end) {
      this.low = (first & 0x7f) | (second << 7);
      this.high = 0;
      this.pos = start + 2;
      return;
    }
    let at = start;
    let low = 0;
    let high = 0;
    for (;;) {
      if (at >= end || at - start >= VARINT_BYTES_MAX) throw malformed('varint', start);
      const byte = bytes[at] ?? 0;
      const group = at - start;
      at += 1;
      if (group < 4) low |= (byte & 0x7f) << (7 * group);
      else if (group === 4) {
        low |= (byte & 0x7f) << 28;
        high = (byte & 0x7f) >>> 4;
      } else high |= (byte & 0x7f) << (7 * group - 32);
      if (byte < 0x80) break;
    }
    this.low = low >>> 0;
    this.high = high >>> 0;
    this.pos = at;
  }

  int32(): number {
    this.varint();
    return this.low | 0;
  }

  uint32(): number {
    this.varint();
    return this.low;
  }

  /** Reads a uint64 as a number; exact up to 2^53. */
  uint64Number(): number {
    this.varint();
    return this.high * 0x1_0000_0000 + this.low;
  }

  /** Reads an int64 as a number; exact up to 2^53. */
  int64(): number {
    this.varint();
    return this.high === 0 ? this.low : (this.high | 0) * 0x1_0000_0000 + this.low;
  }

  bool(): boolean {
    this.varint();
    return this.low !== 0 || this.high !== 0;
  }

  double(): number {
    this.#advance(8);
    return this.#buffer().readDoubleLE(this.pos - 8);
  }

  fixed64(): bigint {
    this.#advance(8);
    return this.#buffer().readBigUInt64LE(this.pos - 8);
  }

  string(): string {
    const end = this.contentEnd();
    const text = this.#buffer().toString('utf8', this.pos, end);
    this.pos = end;
    return text;
  }

  uint64(): bigint {
    this.varint();
    return bigintOf(this.low, this.high);
  }

  /**
   * Reads the length of a length-delimited field. Returns the end offset of the content and leaves `pos` at its start.
   */
  contentEnd(): number {
    const start = this.pos;
    this.varint();
    if (this.high !== 0 || this.low > this.end - this.pos) throw malformed('length', start);
    return this.pos + this.low;
  }

  /** Reads a length-delimited field and returns a view of its content. */
  content(): Uint8Array {
    const end = this.contentEnd();
    const content = this.bytes.subarray(this.pos, end);
    this.pos = end;
    return content;
  }

  /** Like `content`, but never returns a `Buffer`, which takes longer to create. */
  plainContent(): Uint8Array {
    const end = this.contentEnd();
    const content = new Uint8Array(this.bytes.buffer, this.bytes.byteOffset + this.pos, end - this.pos);
    this.pos = end;
    return content;
  }

  /** Like `content`, but returns `NO_BYTES` instead of creating an empty view. */
  optionalContent(): Uint8Array {
    if (this.pos >= this.end || this.bytes[this.pos] !== 0) return this.content();
    this.pos += 1;
    return NO_BYTES;
  }

  /**
   * Limits the reader to the sub-message whose tag was just read. Returns the previous `end`, for the caller to
   * restore.
   */
  enter(): number {
    const outer_end = this.end;
    this.end = this.contentEnd();
    return outer_end;
  }

  /** Skips the content of the field whose tag was just read. */
  skip(tag: number): void {
    this.#skip(tag, 0);
  }

  #buffer(): Buffer {
    const { bytes } = this;
    return bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  #skip(tag: number, depth: number): void {
    switch (tag & 7) {
      case WireType.VARINT:
        this.varint();
        return;
      case WireType.FIXED64:
        this.#advance(8);
        return;
      case WireType.BYTES:
        this.pos = this.contentEnd();
        return;
      case WireType.GROUP_START:
        this.#skipGroup(tag, depth);
        return;
      case WireType.FIXED32:
        this.#advance(4);
        return;
      default:
        throw malformed('wire type', this.pos);
    }
  }

  #skipGroup(start_tag: number, depth: number): void {
    if (depth >= GROUP_DEPTH_MAX) throw malformed('nesting', this.pos);
    const end_tag = start_tag - WireType.GROUP_START + WireType.GROUP_END;
    for (let tag = this.tag(); tag !== end_tag; tag = this.tag()) this.#skip(tag, depth + 1);
  }

  #advance(count: number): void {
    if (count > this.end - this.pos) throw malformed('fixed field', this.pos);
    this.pos += count;
  }
}

/** Combines two unsigned 32-bit halves into a uint64. */
export function bigintOf(low: number, high: number): bigint {
  if (high === 0) return BigInt(low);
  if (high === 0xffff_ffff && low === 0xffff_ffff) return UINT64_MAX;
  return (BigInt(high) << 32n) | BigInt(low);
}

function malformed(what: string, at: number): PhxError {
  return new PhxError('PROTOBUF_PARSE', `malformed ${what} at byte ${at}`);
}

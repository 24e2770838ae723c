/** Writes protobuf values for the generated codecs of batches, which compute the size of a message first. */
import { varintBytes, writeVarint } from '../common/encoding/varint.js';

/** Up to this length, which covers most keys, a loop over a text is faster than the calls into Node.js. */
const SHORT_TEXT_LENGTH_MAX = 36;

/** The encoded size of a value of each protobuf type, without its tag. */
export const SIZE_OF = {
  bool: (_value: boolean): number => 1,
  double: (_value: number): number => 8,
  fixed64: (_value: bigint): number => 8,
  uint32: (value: number): number => varintBytes(value >>> 0),
  int32: (value: number): number => SIZE_OF.int64(value | 0),
  int64: (value: number): number => (isUnsigned(value) ? varintBytes(value) : wideVarint(value).length),
  bytes: (value: Uint8Array): number => SIZE_OF.delimited(value.length),
  string: (value: string): number => SIZE_OF.delimited(isShortAscii(value) ? value.length : Buffer.byteLength(value)),
  /** The size of some content together with its length. */
  delimited: (content_bytes: number): number => varintBytes(content_bytes) + content_bytes,
};

/** Fills a buffer of a known size. */
export class WireWriter {
  readonly buffer: Buffer;
  pos = 0;
  readonly #lengths: readonly number[];
  #lengths_written = 0;
  readonly #uncopied: readonly Uint8Array[];
  /** The positions in `buffer` at which the values of `#uncopied` belong. */
  readonly #gaps: number[] = [];

  /**
   * `lengths` has those of the sub-messages and packed lists, which the caller has measured to find the size. `uncopied`
   * has the values that the buffer and its size leave out, in the order in which they are written.
   */
  constructor(size: number, lengths: readonly number[] = [], uncopied: readonly Uint8Array[] = []) {
    this.#uncopied = uncopied;
    this.buffer = Buffer.allocUnsafe(size);
    this.#lengths = lengths;
  }

  /** Returns all that was written, including the uncopied values. */
  parts(): Uint8Array[] {
    const gaps = this.#gaps;
    if (gaps.length === 0) return [this.buffer];
    const parts = this.#uncopied.flatMap((value, at) => [this.buffer.subarray(gaps[at - 1], gaps[at]), value]);
    return [...parts, this.buffer.subarray(gaps.at(-1))];
  }

  /** Writes the length of the next sub-message or packed list. */
  nextLength(): void {
    this.pos = writeVarint(this.buffer, this.pos, this.#lengths[this.#lengths_written++] ?? 0);
  }

  bool(value: boolean): void {
    this.uint32(value ? 1 : 0);
  }

  double(value: number): void {
    this.pos = this.buffer.writeDoubleLE(value, this.pos);
  }

  fixed64(value: bigint): void {
    this.pos = this.buffer.writeBigUInt64LE(BigInt.asUintN(64, value), this.pos);
  }

  uint32(value: number): void {
    this.pos = writeVarint(this.buffer, this.pos, value >>> 0);
  }

  int32(value: number): void {
    this.int64(value | 0);
  }

  int64(value: number): void {
    if (isUnsigned(value)) this.pos = writeVarint(this.buffer, this.pos, value);
    else this.#raw(wideVarint(value));
  }

  bytes(value: Uint8Array): void {
    this.uint32(value.length);
    const next = this.#gaps.length;
    if (next < this.#uncopied.length && value === this.#uncopied[next]) this.#gaps.push(this.pos);
    else this.#raw(value);
  }

  string(value: string): void {
    if (isShortAscii(value)) {
      this.uint32(value.length);
      for (let at = 0; at < value.length; at += 1) this.buffer[this.pos + at] = value.charCodeAt(at);
      this.pos += value.length;
    } else {
      this.uint32(Buffer.byteLength(value));
      this.pos += this.buffer.write(value, this.pos);
    }
  }

  #raw(bytes: ArrayLike<number>): void {
    if (bytes.length === 0) return;
    this.buffer.set(bytes, this.pos);
    this.pos += bytes.length;
  }
}

function isShortAscii(text: string): boolean {
  if (text.length > SHORT_TEXT_LENGTH_MAX) return false;
  for (let at = 0; at < text.length; at += 1) if (text.charCodeAt(at) >= 0x80) return false;
  return true;
}

function isUnsigned(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}

/** Encodes the lowest 64 bits of any number's integer part, in two's complement. */
function wideVarint(value: number): number[] {
  const bytes: number[] = [];
  let rest = BigInt.asUintN(64, BigInt(Number.isFinite(value) ? Math.trunc(value) : 0));
  for (; rest >= 0x80n; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
  return [...bytes, Number(rest)];
}

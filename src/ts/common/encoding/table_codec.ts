/**
 * A protobuf codec that a table drives. Its values have the form that the HTTP API gives them in JSON, so the same code
 * handles both. The SDK needs it because protobufjs would be most of the SDK's size.
 */
import { isUtf8 } from 'node:buffer';
import { types } from 'node:util';
import { assert } from '../../errors.js';
import { BinaryBody } from './binary_body.js';

/**
 * The type of a field. `base64` is bytes on the wire and a text in a value. `body` is a message's body: a node sees
 * bytes, and a client sees a text in `body` or else a `BinaryBody` in `body_base64`.
 */
export type FieldType = 'uint' | 'bool' | 'text' | 'bytes' | 'base64' | 'body' | Table;

/** A field's number and type, and whether it is an array or an object with arbitrary keys. */
export type FieldEntry = readonly [number: number, type: FieldType, form?: 'list' | 'map'];

/** In the payload of a call, a node refuses a field that it does not know, because it must not drop an option. */
export type Reader = 'node' | 'client';

interface Field {
  readonly name: string;
  readonly number: number;
  readonly type: FieldType;
  readonly form: FieldEntry[2];
  readonly tag: number;
}

type Value = Record<string, unknown>;

/** The value of a field of the type `bytes`, in pieces that the encoder joins. */
export class Pieces {
  readonly list: readonly Uint8Array[];
  readonly length: number;

  constructor(list: readonly Uint8Array[]) {
    this.list = list;
    this.length = list.reduce((sum, { length }) => sum + length, 0);
  }
}

/** A decoded message, and its number of values at all depths. */
export interface Decoded {
  readonly value: Value;
  readonly count: number;
}

const [VARINT, FIXED64, BYTES, GROUP_START, GROUP_END, FIXED32] = [0, 1, 2, 3, 4, 5];
/** The deepest nesting of unknown groups, as in Google's parsers. */
const GROUP_DEPTH_MAX = 100;
const MALFORMED = 'it is not protobuf';
const VARINT_BYTES_MAX = 10;
/** A length that is not known in advance takes four bytes, which spares moving the content afterwards. */
const LENGTH_BYTES = 4;
/** A text of this length has at most 127 bytes, so its length takes one byte. */
const SHORT_TEXT_LENGTH_MAX = 42;
/** The most fields of one message that a node decodes. Each becomes an object or a property. */
const VALUES_MAX = 100_000;
/** The result of decoding a message that has more values than a node accepts. */
export const TOO_MANY_VALUES = `it has more than ${VALUES_MAX} values`;
const SCRATCH = Buffer.allocUnsafeSlow(512 * 1024);
/** A value of this expected size is written to its own buffer instead of `SCRATCH`. */
const OWN_BUFFER_BYTES_MIN = 32 * 1024;

/** The fields of one protobuf message. */
export class Table {
  readonly by_name = new Map<string, Field>();
  readonly by_number: Field[] = [];
  /** The lists and maps that a decoded value has even if they are empty. */
  readonly required: readonly Field[];
  /** An envelope holds no options, so a node skips its unknown fields, and lowers a number above 2^53 - 1 to that. */
  readonly is_envelope: boolean;

  constructor(
    entries: Readonly<Record<string, FieldEntry>>,
    required: readonly string[] = [],
    { is_envelope = false } = {},
  ) {
    this.is_envelope = is_envelope;
    for (const [name, [number, value_type, form]] of Object.entries(entries)) {
      const type = form === 'map' ? new Table({ key: [1, 'text'], value: [2, value_type] }) : value_type;
      const field = {
        name,
        number,
        type,
        form,
        tag: 8 * number + (type === 'uint' || type === 'bool' ? VARINT : BYTES),
      };
      this.by_name.set(name, field);
      this.by_number[number] ??= field;
    }
    this.required = required.flatMap((name) => this.by_name.get(name) ?? []);
  }

  /** Returns null if the table cannot represent the value exactly, or if it needs more than `bytes_max`. */
  encodeIfExact(value: unknown, bytes_max: number, expected_bytes = 0): Buffer | null {
    const output = new Output(bytes_max, true, expected_bytes);
    return output.message(this, value) && output.at <= bytes_max ? output.take() : null;
  }

  /**
   * Encodes a value that has the table's fields. An unpaired surrogate, as in a cut text, becomes U+FFFD. A large
   * value that stays within `expected_bytes` is copied only once.
   */
  encode(value: unknown, expected_bytes = 0): Buffer {
    const output = new Output(Number.POSITIVE_INFINITY, false, expected_bytes);
    assert(output.message(this, value), 'the value has the fields of its table');
    return output.take();
  }

  /** Returns the message, or a text that says what is wrong with the bytes. */
  decode(bytes: Buffer, reader: Reader): Decoded | string {
    const input = new Input(bytes, reader);
    const value = input.message(this, bytes.length, {});
    return input.problem ?? { value, count: input.count };
  }

  /** Decodes a call for a node, and awaits `pause` before each piece. A piece consists of whole top-level fields. */
  async decodeInPieces(bytes: Buffer, piece_bytes: number, pause: () => unknown): Promise<Decoded | string> {
    const input = new Input(bytes, 'node');
    const value = {};
    for (let start = 0; start <= bytes.length && input.problem === undefined; start += piece_bytes) {
      await pause();
      input.message(this, bytes.length, value, Math.min(start + piece_bytes, bytes.length));
    }
    return input.problem ?? { value, count: input.count };
  }
}

/** Each method that returns a boolean returns whether the value could be written. */
class Output {
  bytes: Buffer;
  at = 0;
  readonly #bytes_max: number;
  readonly #is_exact: boolean;

  constructor(bytes_max: number, is_exact: boolean, expected_bytes: number) {
    this.bytes = expected_bytes < OWN_BUFFER_BYTES_MIN ? SCRATCH : Buffer.allocUnsafeSlow(expected_bytes);
    this.#bytes_max = bytes_max;
    this.#is_exact = is_exact;
  }

  take(): Buffer {
    const written = this.bytes.subarray(0, this.at);
    return this.bytes === SCRATCH ? Buffer.from(written) : written;
  }

  message(table: Table, value: unknown): boolean {
    if (typeof value !== 'object' || value === null) return false;
    for (const name of Object.keys(value)) {
      const member = (value as Value)[name];
      if (member === undefined) continue;
      const field = table.by_name.get(name);
      if (field === undefined || !this.#member(field, member)) return false;
    }
    return true;
  }

  #member(field: Field, member: unknown): boolean {
    if (field.form === undefined) return this.#one(field, member);
    if (typeof member !== 'object' || member === null || Array.isArray(member) !== (field.form === 'list'))
      return false;
    if (Array.isArray(member)) return member.every((each) => this.#one(field, each));
    return Object.entries(member).every(([key, value]) => this.#one(field, { key, value }));
  }

  #one({ type, tag }: Field, value: unknown): boolean {
    if (this.at > this.#bytes_max) return false;
    this.#reserve(2 * VARINT_BYTES_MAX);
    this.#varint(tag);
    if (typeof type === 'object') {
      this.at += LENGTH_BYTES;
      const start = this.at;
      return this.message(type, value) && this.#endLength(start);
    }
    if (type === 'bool') return typeof value === 'boolean' && this.#varint(Number(value));
    if (type === 'uint') return Number.isSafeInteger(value) && Number(value) >= 0 && this.#varint(Number(value));
    if (value instanceof Pieces) return this.#varint(value.length) && value.list.every((piece) => this.#raw(piece));
    // In the realm of a test runner, a Buffer may be no instance of Uint8Array.
    if (typeof value !== 'string') return type !== 'text' && types.isUint8Array(value) && this.#copy(value);
    return type === 'base64' ? this.#copy(Buffer.from(value, 'base64')) : this.#text(value);
  }

  #text(text: string): boolean {
    // UTF-8 has no form for an unpaired surrogate.
    if (text.length > this.#bytes_max || (this.#is_exact && !text.isWellFormed())) return false;
    const fits = this.at + LENGTH_BYTES + 3 * text.length <= this.bytes.length;
    this.#reserve(LENGTH_BYTES + (fits ? 0 : Buffer.byteLength(text)));
    const is_short = text.length <= SHORT_TEXT_LENGTH_MAX;
    const start = this.at + (is_short ? 1 : LENGTH_BYTES);
    this.at = start + this.bytes.write(text, start);
    if (is_short) this.bytes[start - 1] = this.at - start;
    return is_short || this.#endLength(start);
  }

  #copy(bytes: Uint8Array): true {
    return this.#varint(bytes.length) && this.#raw(bytes);
  }

  #raw(bytes: Uint8Array): true {
    this.#reserve(bytes.length);
    this.bytes.set(bytes, this.at);
    this.at += bytes.length;
    return true;
  }

  #varint(value: number): true {
    let rest = value;
    for (; rest > 0x7f; rest = Math.floor(rest / 0x80)) this.bytes[this.at++] = (rest & 0x7f) | 0x80;
    this.bytes[this.at++] = rest;
    return true;
  }

  /** Writes the length of the content that began at `start`. */
  #endLength(start: number): boolean {
    const length = this.at - start;
    const digits =
      (length & 0x7f) | ((length << 1) & 0x7f00) | ((length << 2) & 0x7f0000) | ((length << 3) & 0x7f000000);
    this.bytes.writeInt32LE(digits | 0x808080, start - LENGTH_BYTES);
    return length < 2 ** (7 * LENGTH_BYTES);
  }

  #reserve(bytes: number): void {
    if (this.at + bytes <= this.bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(Math.ceil(1.5 * this.at) + bytes + 1024);
    this.bytes.copy(larger, 0, 0, this.at);
    this.bytes = larger;
  }
}

class Input {
  problem: string | undefined;
  count = 0;
  readonly #bytes: Buffer;
  readonly #is_node: boolean;
  #at = 0;

  constructor(bytes: Buffer, reader: Reader) {
    this.#bytes = bytes;
    this.#is_node = reader === 'node';
  }

  /**
   * Adds the fields that begin before the position `stop` to `value`. Their message ends at `end`. After a problem, the
   * result is incomplete.
   */
  message(table: Table, end: number, value: Value, stop = end): Value {
    while (this.#at < stop && this.problem === undefined) {
      const tag = this.#varint(end);
      const field = table.by_number[Math.floor(tag / 8)];
      if (field?.tag === tag) {
        const number = this.#varint(end);
        const next = tag % 8 === VARINT ? this.#at : this.#at + number;
        if (next > end) this.problem ??= MALFORMED;
        else this.#read(value, field, table.is_envelope ? Math.min(number, Number.MAX_SAFE_INTEGER) : number, next);
        this.#at = next;
      } else if (field?.form === 'list' && tag % 8 === BYTES) this.#readPacked(value, field, end);
      else {
        this.#skip(tag, end, 0);
        if (this.#is_node && !table.is_envelope) {
          this.problem ??= `this server knows no field ${Math.floor(tag / 8)} of this type`;
        }
      }
      this.#countValue();
    }
    for (const { name, form } of table.required) value[name] ??= form === 'list' ? [] : {};
    return value;
  }

  #countValue(): void {
    this.count += 1;
    if (this.#is_node && this.count > VALUES_MAX) this.problem ??= TOO_MANY_VALUES;
  }

  /** A parser must accept a list of numbers in both encodings, whichever the schema names. */
  #readPacked(value: Value, field: Field, message_end: number): void {
    const length = this.#varint(message_end);
    const end = this.#at + length;
    if (end > message_end) this.problem ??= MALFORMED;
    while (this.#at < end && this.problem === undefined) this.#read(value, field, this.#varint(end), end);
  }

  /** Moves past the content of an unknown field. */
  #skip(tag: number, end: number, depth: number): void {
    const kind = tag % 8;
    let length = kind === FIXED64 ? 8 : kind === FIXED32 ? 4 : 0;
    if (tag < 8 || kind === GROUP_END || kind > FIXED32 || depth > GROUP_DEPTH_MAX) this.problem ??= MALFORMED;
    else if (kind === VARINT) this.#varint(end);
    else if (kind === BYTES) length = this.#varint(end);
    else if (kind === GROUP_START) {
      const end_tag = tag - GROUP_START + GROUP_END;
      for (let inner = this.#varint(end); inner !== end_tag && this.problem === undefined; inner = this.#varint(end)) {
        this.#skip(inner, end, depth + 1);
        this.#countValue();
      }
    }
    this.#at += length;
    if (this.#at > end) this.problem ??= MALFORMED;
  }

  /** `number` is the value of a field of a numeric type. A later value replaces an earlier one, but messages merge. */
  #read(value: Value, { name, type, form }: Field, number: number, end: number): void {
    let member: unknown;
    if (type === 'bool') member = number !== 0;
    else if (number > Number.MAX_SAFE_INTEGER) this.problem ??= `${name} is too large`;
    else if (type === 'uint') member = number;
    else if (typeof type === 'object') {
      const earlier = form === undefined ? (value[name] as Value | undefined) : undefined;
      const count_before = this.count;
      member = this.message(type, end, earlier ?? {});
      // An entry of a map is one value, as in JSON, although it has two fields.
      if (form === 'map') this.count = Math.max(count_before, this.count - 2);
    } else if (type === 'base64') member = this.#bytes.toString('base64', this.#at, end);
    else if (type === 'bytes' || (type === 'body' && this.#is_node)) member = this.#bytes.subarray(this.#at, end);
    else member = this.#text(end);
    if (type === 'body' && !this.#is_node) this.#setBody(value, member, end);
    else if (member === null) this.problem ??= `${name} is not valid UTF-8`;
    else if (form === undefined) value[name] = member;
    else if (form === 'list') {
      value[name] ??= [];
      (value[name] as unknown[]).push(member);
    } else {
      value[name] ??= {};
      const { key = '', value: entry = '' } = member as { key?: string; value?: unknown };
      // An assignment would treat the key `__proto__` specially.
      Object.defineProperty(value[name], key, { value: entry, enumerable: true, writable: true, configurable: true });
    }
  }

  /** Gives a client the body in one of its two forms, and removes an earlier body of the other form. */
  #setBody(value: Value, text: unknown, end: number): void {
    if (text === null) {
      value['body_base64'] = BinaryBody.copyOf(this.#bytes.subarray(this.#at, end));
      if (value['body'] !== undefined) delete value['body'];
    } else {
      value['body'] = text;
      if (value['body_base64'] !== undefined) delete value['body_base64'];
    }
  }

  /** Returns null if the bytes are not UTF-8. */
  #text(end: number): string | null {
    const text = this.#bytes.toString(undefined, this.#at, end);
    return text.includes('\ufffd') && !isUtf8(this.#bytes.subarray(this.#at, end)) ? null : text;
  }

  #varint(end: number): number {
    let [value, factor] = [0, 1];
    for (const last = Math.min(end, this.#at + VARINT_BYTES_MAX); this.#at < last; factor *= 0x80) {
      const byte = this.#bytes[this.#at++] ?? 0;
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
    this.problem ??= MALFORMED;
    return 0;
  }
}

/**
 * The container format of the two parts of a checkpoint, the snapshot and the retention record (host/state/snapshot.ts). It
 * is a list of named sections, so a later release can add a section without changing the others. All integers are
 * little-endian.
 *
 *   version 2   2 u16 | zero u16 | sections u32 | sections x (name length u8 | name in ASCII | bytes u32 | content)
 *   version 1   1 u16 | zero u16 | content of its single section
 *
 * Sections are sorted by name and empty ones are omitted, so equal states give equal bytes. Decoding fails on an
 * unknown section, because ignoring it would lose state that a newer release wrote.
 */
import { assert, PhxError } from '../../errors.js';

const VERSION = 2;
const VERSION_BYTES = 4;
const COUNT_BYTES = 4;
const NAME_BYTES_MAX = 255;

/** The content of each section by its name. */
export type Sections = ReadonlyMap<string, Uint8Array>;

/** The content of a section, whole or as parts that are concatenated. */
export type SectionContent = Uint8Array | readonly Uint8Array[];

/** Encodes the sections, omitting empty ones. */
export function encodeSections(sections: ReadonlyMap<string, SectionContent>): Uint8Array {
  return Buffer.concat(sectionParts(sections));
}

/** Like `encodeSections`, but returns parts that refer to the contents, so that a large section is not copied. */
export function sectionParts(sections: ReadonlyMap<string, SectionContent>): Uint8Array[] {
  const present = [...sections].filter(([, content]) => content.length > 0);
  present.sort(([a], [b]) => (a < b ? -1 : 1));
  const head = Buffer.alloc(VERSION_BYTES + COUNT_BYTES);
  head.writeUInt16LE(VERSION, 0);
  head.writeUInt32LE(present.length, VERSION_BYTES);
  const encoded = present.flatMap(([name, content]) => {
    assert(name.length > 0 && name.length <= NAME_BYTES_MAX, 'a section name has 1 to 255 bytes');
    const parts = content instanceof Uint8Array ? [content] : content;
    const bytes = parts.reduce((sum, part) => sum + part.length, 0);
    const header = Buffer.alloc(1 + name.length + COUNT_BYTES);
    header.writeUInt8(name.length, 0);
    header.write(name, 1, 'ascii');
    header.writeUInt32LE(bytes, 1 + name.length);
    return [header, ...parts];
  });
  return [head, ...encoded];
}

/**
 * Splits the bytes into views of their sections. Version 1 content is returned under the name `v1_section`. Throws
 * LOG_FORMAT for a newer version or a section that is not in `known`, and LOG_CORRUPT for malformed bytes. `part` names
 * the checkpoint part in error messages.
 */
export function decodeSections(
  bytes: Uint8Array,
  part: string,
  v1_section: string,
  known: readonly string[],
): Sections {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const found = view.length < VERSION_BYTES ? 0 : view.readUInt16LE(0);
  if (found > VERSION) throw newer(part, `has version ${found}`);
  if (found === 1) return new Map([[v1_section, view.subarray(VERSION_BYTES)]]);
  if (found !== VERSION) throw corrupt(part, `has version ${found}`);
  const reader = new SectionReader(view.subarray(VERSION_BYTES), part);
  const sections = new Map<string, Uint8Array>();
  for (let left = reader.u32(); left > 0; left -= 1) {
    const name = Buffer.from(reader.bytes(reader.u8())).toString('latin1');
    if (!known.includes(name)) throw newer(part, `has a section "${name}"`);
    if (sections.has(name)) throw corrupt(part, `has two sections "${name}"`);
    sections.set(name, reader.bytes(reader.u32()));
  }
  reader.end();
  return sections;
}

/**
 * Writes the content of a section. The buffer grows only in `reserve`, so call that before exceeding the initial size.
 */
export class SectionWriter {
  #bytes: Uint8Array;
  #view: DataView;
  #at = 0;
  /** The parts given to `attach`, each with the offset in the buffer at which it belongs. */
  readonly #attached: { readonly at: number; readonly part: Uint8Array }[] = [];

  constructor(bytes: number) {
    this.#bytes = new Uint8Array(bytes);
    this.#view = new DataView(this.#bytes.buffer);
  }

  /** Leaves space at the start for a count, which `finish` fills in. */
  counted(): this {
    this.#at = COUNT_BYTES;
    return this;
  }

  /** Ensures capacity for `bytes` more bytes. */
  reserve(bytes: number): void {
    if (this.#at + bytes <= this.#bytes.length) return;
    const larger = new Uint8Array(Math.max(this.#at + bytes, 2 * this.#bytes.length));
    larger.set(this.#bytes);
    this.#bytes = larger;
    this.#view = new DataView(larger.buffer);
  }

  /** Writes the leading count and returns the content. */
  finish(count: number): Uint8Array {
    this.#view.setUint32(0, count, true);
    return this.#bytes.subarray(0, this.#at);
  }

  /** Inserts bytes that will not change, without copying them. Only `parts` returns them. */
  attach(part: Uint8Array): this {
    if (part.length > 0) this.#attached.push({ at: this.#at, part });
    return this;
  }

  /** Returns the content, with the attached parts in their places. */
  parts(): Uint8Array[] {
    const parts: Uint8Array[] = [];
    let start = 0;
    for (const { at, part } of this.#attached) {
      if (at > start) parts.push(this.#bytes.subarray(start, at));
      parts.push(part);
      start = at;
    }
    parts.push(this.#bytes.subarray(start, this.#at));
    return parts;
  }

  /** Writes a length as a u32 and then the bytes. Unlike the other methods, it reserves its own capacity. */
  sized(bytes: Uint8Array): this {
    this.reserve(COUNT_BYTES + bytes.length);
    return this.u32(bytes.length).raw(bytes);
  }

  /** Like `sized`, for parts that will not change. Only `parts` returns them. */
  sizedParts(parts: readonly Uint8Array[]): this {
    this.reserve(COUNT_BYTES);
    this.u32(parts.reduce((sum, part) => sum + part.length, 0));
    for (const part of parts) this.attach(part);
    return this;
  }

  i32(value: number): this {
    this.#view.setInt32(this.#at, value, true);
    this.#at += 4;
    return this;
  }

  u32(value: number): this {
    this.#view.setUint32(this.#at, value, true);
    this.#at += 4;
    return this;
  }

  raw(bytes: Uint8Array): this {
    this.#bytes.set(bytes, this.#at);
    this.#at += bytes.length;
    return this;
  }

  f64(value: number): this {
    this.#view.setFloat64(this.#at, value, true);
    this.#at += 8;
    return this;
  }

  u64(value: number): this {
    this.u32(value % 2 ** 32);
    return this.u32(Math.floor(value / 2 ** 32));
  }
}

/** Reads the content of a section. Throws LOG_CORRUPT if it is truncated or, in `end`, has trailing bytes. */
export class SectionReader {
  readonly #part: string;
  readonly #view: DataView;
  #at = 0;

  constructor(bytes: Uint8Array, part: string) {
    this.#part = part;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  /** Returns a view of the next `length` bytes. */
  bytes(length: number): Uint8Array {
    const at = this.#advance(length);
    return new Uint8Array(this.#view.buffer, this.#view.byteOffset + at, length);
  }

  /** Returns a view of bytes that `SectionWriter.sized` wrote. */
  sized(): Uint8Array {
    return this.bytes(this.u32());
  }

  u8(): number {
    return this.#view.getUint8(this.#advance(1));
  }

  i32(): number {
    return this.#view.getInt32(this.#advance(4), true);
  }

  u32(): number {
    return this.#view.getUint32(this.#advance(4), true);
  }

  f64(): number {
    return this.#view.getFloat64(this.#advance(8), true);
  }

  u64(): number {
    const low = this.u32();
    return this.u32() * 2 ** 32 + low;
  }

  get left(): number {
    return this.#view.byteLength - this.#at;
  }

  end(): void {
    if (this.left > 0) throw corrupt(this.#part, 'has trailing bytes');
  }

  #advance(bytes: number): number {
    const at = this.#at;
    if (at + bytes > this.#view.byteLength) throw corrupt(this.#part, 'is truncated');
    this.#at += bytes;
    return at;
  }
}

function corrupt(part: string, problem: string): PhxError {
  return new PhxError('LOG_CORRUPT', `the ${part} of a checkpoint ${problem}`);
}

function newer(part: string, problem: string): PhxError {
  return new PhxError('LOG_FORMAT', `the ${part} of a checkpoint ${problem}: was it written by a newer release?`);
}

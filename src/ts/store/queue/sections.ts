/**
 * The bytes of a snapshot and of a retention: named sections, so that what a later release adds is a section more, and what
 * there was stays as it is. All integers are little-endian.
 *
 *   version 2   2 u16 | zero u16 | sections u32 | sections x (bytes of the name u8 | name in ASCII | bytes u32 | content)
 *   version 1   1 u16 | zero u16 | content of the only section that there was
 *
 * Sections come in ascending order of their names, and one without content is left out: equal states give equal bytes. A
 * release that does not know a section stops: to drop one would lose state.
 */
import { assert, PhxError } from '../../errors.js';

const VERSION = 2;
const VERSION_BYTES = 4;
const COUNT_BYTES = 4;
const NAME_BYTES_MAX = 255;

/** The content of each section by its name. */
export type Sections = ReadonlyMap<string, Uint8Array>;

/** Puts sections together; those without bytes are left out. */
export function encodeSections(sections: Sections): Uint8Array {
  const present = [...sections].filter(([, content]) => content.length > 0);
  present.sort(([a], [b]) => (a < b ? -1 : 1));
  const head = Buffer.alloc(VERSION_BYTES + COUNT_BYTES);
  head.writeUInt16LE(VERSION, 0);
  head.writeUInt32LE(present.length, VERSION_BYTES);
  const parts: Uint8Array[] = [head];
  for (const [name, content] of present) {
    assert(name.length > 0 && name.length <= NAME_BYTES_MAX, 'a section has a name');
    const title = Buffer.alloc(1 + name.length + COUNT_BYTES);
    title.writeUInt8(name.length, 0);
    title.write(name, 1, 'ascii');
    title.writeUInt32LE(content.length, 1 + name.length);
    parts.push(title, content);
  }
  return Buffer.concat(parts);
}

/**
 * Takes sections apart (views). The content of version 1 comes as section `oldest`. Throws LOG_FORMAT for a newer version and
 * for a section that is not in `known`, LOG_CORRUPT for bytes that are neither; `what` names them in errors.
 */
export function decodeSections(bytes: Uint8Array, what: string, oldest: string, known: readonly string[]): Sections {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const found = view.length < VERSION_BYTES ? 0 : view.readUInt16LE(0);
  if (found > VERSION) throw newer(what, `is of version ${found}`);
  if (found === 1) return new Map([[oldest, view.subarray(VERSION_BYTES)]]);
  if (found !== VERSION) throw corrupt(what, `is of version ${found}`);
  const reader = new SectionReader(view.subarray(VERSION_BYTES), what);
  const sections = new Map<string, Uint8Array>();
  for (let left = reader.u32(); left > 0; left -= 1) {
    const name = Buffer.from(reader.bytes(reader.u8())).toString('latin1');
    if (!known.includes(name)) throw newer(what, `has a section "${name}"`);
    if (sections.has(name)) throw corrupt(what, `has two sections "${name}"`);
    sections.set(name, reader.bytes(reader.u32()));
  }
  reader.end();
  return sections;
}

/** Fills bytes, more of them as needed. */
export class SectionWriter {
  #bytes: Uint8Array;
  #view: DataView;
  #at = 0;

  constructor(bytes: number) {
    this.#bytes = new Uint8Array(bytes);
    this.#view = new DataView(this.#bytes.buffer);
  }

  /** Room for a count, which `finish` fills in. */
  counted(): this {
    this.#at = COUNT_BYTES;
    return this;
  }

  /** Makes room for so many bytes. */
  reserve(bytes: number): void {
    if (this.#at + bytes <= this.#bytes.length) return;
    const larger = new Uint8Array(Math.max(this.#at + bytes, 2 * this.#bytes.length));
    larger.set(this.#bytes);
    this.#bytes = larger;
    this.#view = new DataView(larger.buffer);
  }

  /** What was written, with the count at its head. */
  finish(count: number): Uint8Array {
    this.#view.setUint32(0, count, true);
    return this.#bytes.subarray(0, this.#at);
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

  u64(value: number): this {
    this.u32(value % 2 ** 32);
    return this.u32(Math.floor(value / 2 ** 32));
  }
}

/** Reads what a `SectionWriter` wrote. */
export class SectionReader {
  readonly #what: string;
  readonly #view: DataView;
  #at = 0;

  constructor(bytes: Uint8Array, what: string) {
    this.#what = what;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  /** A view. */
  bytes(length: number): Uint8Array {
    const at = this.#advance(length);
    return new Uint8Array(this.#view.buffer, this.#view.byteOffset + at, length);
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

  u64(): number {
    const low = this.u32();
    return this.u32() * 2 ** 32 + low;
  }

  end(): void {
    if (this.#at !== this.#view.byteLength) throw corrupt(this.#what, 'is longer than what it holds');
  }

  #advance(bytes: number): number {
    const at = this.#at;
    if (at + bytes > this.#view.byteLength) throw corrupt(this.#what, 'is cut short');
    this.#at += bytes;
    return at;
  }
}

function corrupt(what: string, how: string): PhxError {
  return new PhxError('LOG_CORRUPT', `the ${what} of a checkpoint ${how}`);
}

function newer(what: string, how: string): PhxError {
  return new PhxError('LOG_FORMAT', `the ${what} of a checkpoint ${how}: was it written by a newer release?`);
}

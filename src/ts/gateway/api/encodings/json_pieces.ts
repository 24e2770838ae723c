/** Scans and parses a large JSON text in pieces, and lets the event loop run between them. */
import { LONG_TASKS } from '../../../common/throttling/turn_budget.js';

/** The most bytes that one step scans or parses. */
export const PIECE_BYTES = 64 * 1024;
/** Beyond this length, a native search finds the end of a string faster than a loop. */
const SHORT_STRING_BYTES = 64;
const QUOTE = '"'.charCodeAt(0);
const BACKSLASH = '\\'.charCodeAt(0);
const [COMMA, COLON, OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT, U] = Buffer.from(',:[]{}u');
const SPACES = new Set(Buffer.from(' \t\r\n'));
const SCALAR = /^[^\s,\]}]*/;

/** Follows the brackets and commas of a JSON text, without checking its syntax. */
export class JsonScanner {
  at: number;
  depth = 0;
  depth_max = 0;
  commas = 0;
  /** The position of the last comma or closing bracket that belongs to the array or object around the start. */
  separator = -1;
  #is_in_string = false;

  constructor(start: number) {
    this.at = start;
  }

  /** Continues to the end of `bytes`. With `is_inside`, it stops where the array or object around the start closes. */
  scan(bytes: Buffer, is_inside: boolean): void {
    let { at, depth } = this;
    while (at < bytes.length) {
      const code = this.#is_in_string ? QUOTE : bytes[at++];
      if (code === QUOTE) {
        at = endOfString(bytes, at);
        this.#is_in_string = at >= bytes.length;
        if (!this.#is_in_string) at += 1;
      } else if (code === COMMA) {
        this.commas += 1;
        if (depth === 0) this.separator = at - 1;
      } else if (code === OPEN_ARRAY || code === OPEN_OBJECT) {
        depth += 1;
        this.depth_max = Math.max(this.depth_max, depth);
      } else if (code === CLOSE_ARRAY || code === CLOSE_OBJECT) {
        depth -= 1;
        if (depth >= 0 || !is_inside) continue;
        this.separator = at - 1;
        break;
      }
    }
    this.at = at;
    this.depth = depth;
  }
}

/** The position of the quote that ends a string. Without one, it is the first position past `bytes` that is not escaped. */
function endOfString(bytes: Buffer, from: number): number {
  let at = from;
  for (const end = Math.min(bytes.length, at + SHORT_STRING_BYTES); at < end; at += bytes[at] === BACKSLASH ? 2 : 1) {
    if (bytes[at] === QUOTE) return at;
  }
  if (at >= bytes.length) return at;
  const quote = bytes.indexOf(QUOTE, at);
  const end = quote === -1 ? bytes.length : quote;
  if (bytes[end - 1] !== BACKSLASH) return end;
  // A text with one escaped quote usually has many, and a native search for each would cost more than this loop.
  while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1;
  return at;
}

/** Parses one text of valid UTF-8 and limited depth. Runs of small members go to `parse` together. */
export class PieceParser {
  readonly #bytes: Buffer;
  readonly #parse: (text: string) => unknown;
  readonly #piece_bytes: number;
  #at = 0;

  /** `parse` works like `JSON.parse`. A number must be shorter than `piece_bytes`. */
  constructor(bytes: Buffer, parse: (text: string) => unknown, piece_bytes = PIECE_BYTES) {
    this.#bytes = bytes;
    this.#parse = parse;
    this.#piece_bytes = piece_bytes;
  }

  /** Resolves to what `JSON.parse` would return. Rejects with SyntaxError. */
  async read(): Promise<unknown> {
    const value = await this.#value();
    if ((await this.#next()) !== undefined) throw this.#unexpected();
    return value;
  }

  async #value(): Promise<unknown> {
    const code = await this.#next();
    if (code === QUOTE) return this.#string();
    if (code === OPEN_ARRAY || code === OPEN_OBJECT) return this.#container(code === OPEN_ARRAY);
    const [text = ''] = SCALAR.exec(this.#window().toString('latin1', this.#at)) ?? [];
    return this.#take('', this.#at + text.length, '');
  }

  async #container(is_array: boolean): Promise<object> {
    const [open, close, close_code] = is_array ? ['[', ']', CLOSE_ARRAY] : ['{', '}', CLOSE_OBJECT];
    const result: object = is_array ? [] : {};
    const add = (part: unknown): void => {
      if (Array.isArray(result)) for (const element of part as unknown[]) result.push(element);
      // An assignment would treat the name "__proto__" specially.
      else Object.defineProperties(result, Object.getOwnPropertyDescriptors(part));
    };
    this.#at += 1;
    for (let is_first = true; ; is_first = false) {
      const code = await this.#next();
      if (is_first && code === close_code) break;
      const scanner = new JsonScanner(this.#at);
      scanner.scan(this.#window(), true);
      if (scanner.separator === this.#at) throw this.#unexpected();
      if (scanner.separator !== -1) add(this.#take(open, scanner.separator, close));
      else add(is_array ? [await this.#value()] : await this.#member());
      const separator = await this.#next();
      if (separator === close_code) break;
      if (separator !== COMMA) throw this.#unexpected();
      this.#at += 1;
    }
    this.#at += 1;
    return result;
  }

  async #member(): Promise<object> {
    if ((await this.#next()) !== QUOTE) throw this.#unexpected();
    const name = await this.#string();
    if ((await this.#next()) !== COLON) throw this.#unexpected();
    this.#at += 1;
    return { [name]: await this.#value() };
  }

  async #string(): Promise<string> {
    const bytes = this.#bytes;
    let text = '';
    for (this.#at += 1; bytes[this.#at] !== QUOTE; await LONG_TASKS.pause()) {
      if (this.#at >= bytes.length) throw this.#unexpected();
      const piece = this.#window().subarray(this.#at);
      const backslash = piece.indexOf(BACKSLASH);
      const plain = backslash === -1 ? piece : piece.subarray(0, backslash);
      const quote = plain.indexOf(QUOTE);
      let length = quote === -1 ? plain.length : quote;
      // A piece must not end inside an escape or a character.
      while (length < piece.length && piece[length] !== QUOTE) {
        length += piece[length] !== BACKSLASH ? 1 : bytes[this.#at + length + 1] === U ? 6 : 2;
      }
      while (((bytes[this.#at + length] ?? 0) & 0xc0) === 0x80) length += 1;
      text += this.#take('"', this.#at + length, '"');
    }
    this.#at += 1;
    return text;
  }

  /** Skips white space, and resolves to the next byte. */
  async #next(): Promise<number | undefined> {
    for (;;) {
      await LONG_TASKS.pause();
      const end = this.#at + this.#piece_bytes;
      while (this.#at < end && SPACES.has(this.#bytes[this.#at] ?? 0)) this.#at += 1;
      if (this.#at < end) return this.#bytes[this.#at];
    }
  }

  /** The text up to the end of the next piece. */
  #window(): Buffer {
    return this.#bytes.subarray(0, this.#at + this.#piece_bytes);
  }

  #take(before: string, end: number, after: string): unknown {
    try {
      const value = this.#parse(before + this.#bytes.toString('utf8', this.#at, end) + after);
      this.#at = end;
      return value;
    } catch (cause) {
      throw new SyntaxError(`there is a mistake between bytes ${this.#at} and ${end}`, { cause });
    }
  }

  #unexpected(): SyntaxError {
    return new SyntaxError(`unexpected ${this.#at < this.#bytes.length ? 'character' : 'end'} at byte ${this.#at}`);
  }
}

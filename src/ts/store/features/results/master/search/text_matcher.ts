const BACKSLASH = 0x5c;
const LETTER_U = 0x75;
/** The size of `\uXXXX`. */
const UNIT_BYTES = 6;
const BYTE_VALUES = 256;

/** By the byte after a backslash: the byte that the two stand for in JSON, or 0. */
const ESCAPED = Uint8Array.from({ length: BYTE_VALUES }, (_, byte) =>
  '"\\/\b\f\n\r\t'.charCodeAt('"\\/bfnrt'.indexOf(String.fromCharCode(byte))),
);
/** By byte: its value as a hexadecimal digit, or -1. */
const HEX_DIGITS = Int8Array.from({ length: BYTE_VALUES }, (_, byte) =>
  '0123456789abcdef'.indexOf(String.fromCharCode(byte).toLowerCase()),
);

/**
 * Finds a text in UTF-8, as it is or with the escapes of JSON, and ignores the case of ASCII letters. It is a
 * Knuth-Morris-Pratt automaton, so its time is linear in the searched bytes whatever the text is.
 */
export class TextMatcher {
  /** By state and byte: the next state. A state is the number of the text's bytes that have matched. */
  readonly #next: Uint16Array;
  readonly #found: number;

  /** `text` must not be empty. */
  constructor(text: string) {
    const lower = Buffer.from(text.replace(/[A-Z]/g, (letter) => letter.toLowerCase()));
    const upper = Buffer.from(text.replace(/[a-z]/g, (letter) => letter.toUpperCase()));
    const next = new Uint16Array(lower.length * BYTE_VALUES);
    let fallback = 0;
    for (const [state, byte] of lower.entries()) {
      const row = state * BYTE_VALUES;
      next.copyWithin(row, fallback * BYTE_VALUES, (fallback + 1) * BYTE_VALUES);
      fallback = next[row + byte] ?? 0;
      next[row + byte] = next[row + (upper[state] ?? byte)] = state + 1;
    }
    this.#next = next;
    this.#found = lower.length;
  }

  /** Whether the bytes from `start` to below `end` have the text. */
  isIn(bytes: Uint8Array, start = 0, end: number = bytes.length): boolean {
    const next = this.#next;
    const found = this.#found;
    let has_escapes = false;
    for (let at = start, state = 0; at < end; at += 1) {
      const byte = bytes[at] ?? 0;
      if (byte === BACKSLASH) has_escapes = true;
      // Most bytes take this branch, whose lookups do not wait for each other.
      if (state === 0 && next[byte] === 0) continue;
      state = next[state * BYTE_VALUES + byte] ?? 0;
      if (state === found) return true;
    }
    return has_escapes && this.#isInUnescaped(bytes, start, end);
  }

  #isInUnescaped(bytes: Uint8Array, start: number, end: number): boolean {
    let state = 0;
    for (let at = start; at < end && state !== this.#found; ) {
      const byte = bytes[at] ?? 0;
      const code_point = byte === BACKSLASH ? codePointAt(bytes, at, end) : -1;
      if (code_point >= 0) {
        state = this.#afterCodePoint(state, code_point);
        at += code_point > 0xffff ? 2 * UNIT_BYTES : UNIT_BYTES;
      } else {
        const escaped = byte === BACKSLASH && at + 1 < end ? ESCAPED[bytes[at + 1] ?? 0] : 0;
        state = this.#after(state, escaped || byte);
        at += escaped ? 2 : 1;
      }
    }
    return state === this.#found;
  }

  /** Feeds the UTF-8 of a code point to the automaton. A text cannot end inside of it. */
  #afterCodePoint(before: number, code_point: number): number {
    if (code_point < 0x80) return this.#after(before, code_point);
    const further = code_point < 0x800 ? 1 : code_point < 0x1_0000 ? 2 : 3;
    let state = this.#after(before, ((0xff80 >> further) & 0xff) | (code_point >> (6 * further)));
    for (let left = further - 1; left >= 0; left -= 1)
      state = this.#after(state, 0x80 | ((code_point >> (6 * left)) & 0x3f));
    return state;
  }

  #after(state: number, byte: number): number {
    return this.#next[state * BYTE_VALUES + byte] ?? 0;
  }
}

/** The value of a `\uXXXX`, or of a surrogate pair of them. It is negative if there is none. */
function codePointAt(bytes: Uint8Array, at: number, end: number): number {
  const high = unitAt(bytes, at, end);
  if (high < 0xd800 || high >= 0xdc00) return high;
  const low = unitAt(bytes, at + UNIT_BYTES, end);
  return low >= 0xdc00 && low < 0xe000 ? 0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00) : high;
}

function unitAt(bytes: Uint8Array, at: number, end: number): number {
  if (at + UNIT_BYTES > end || bytes[at] !== BACKSLASH || bytes[at + 1] !== LETTER_U) return -1;
  let unit = 0;
  for (let digit = 2; digit < UNIT_BYTES; digit += 1) unit = (unit << 4) | (HEX_DIGITS[bytes[at + digit] ?? 0] ?? -1);
  return unit;
}

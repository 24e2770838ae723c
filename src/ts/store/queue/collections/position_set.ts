import { assert } from '../../../errors.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';

const WORDS = 128;
const PAGE_BITS = 32 * WORDS;
/** The encoded size of a page. */
const PAGE_BYTES = 8 + 4 * WORDS;
const NONE = Number.POSITIVE_INFINITY;
/** A pool of empty pages. Without it, a nearly empty queue would allocate a page for every message. */
const spare_pages: Page[] = [];
const SPARE_PAGES_MAX = 256;

/** The bits of `PAGE_BITS` consecutive positions. */
class Page {
  start = 0;
  count = 0;
  /** The words before this index are 0. */
  first_word = WORDS;
  readonly words = new Int32Array(WORDS);
}

/** A set of positions as a bitmap, of which only the pages with a member exist. */
export class PositionSet {
  count = 0;
  /** In ascending order. */
  #pages: Page[] = [];
  /** The index of the page that was used last. */
  #recent = 0;

  /** The size of the set's encoding, which is close to its size in memory. */
  get bytes(): number {
    return this.#pages.length * PAGE_BYTES;
  }

  has(position: number): boolean {
    if (this.count === 0) return false;
    const page = this.#pages[this.#indexOf(position)];
    if (page === undefined || page.start > position) return false;
    const bit = position - page.start;
    return ((page.words[bit >>> 5] ?? 0) & (1 << bit)) !== 0;
  }

  /** Returns false if the position was a member already. */
  add(position: number): boolean {
    const page = this.#ensurePage(position);
    const bit = position - page.start;
    const word = page.words[bit >>> 5] ?? 0;
    if ((word & (1 << bit)) !== 0) return false;
    this.#store(page, bit >>> 5, word | (1 << bit), 1);
    return true;
  }

  /** Returns false if the position was no member. */
  delete(position: number): boolean {
    if (!this.has(position)) return false;
    const page = this.#pages[this.#recent];
    if (page === undefined) return false;
    const bit = position - page.start;
    this.#store(page, bit >>> 5, (page.words[bit >>> 5] ?? 0) & ~(1 << bit), -1);
    if (page.count === 0) this.#dropRecent(page);
    return true;
  }

  /** The lowest member, or Infinity if the set is empty. */
  get first(): number {
    const page = this.#pages[0];
    if (page === undefined) return NONE;
    while (page.words[page.first_word] === 0) page.first_word += 1;
    return page.start + 32 * page.first_word + lowestBit(page.words[page.first_word] ?? 0);
  }

  /** The lowest member at or after a position, or Infinity if there is none. */
  firstFrom(position: number): number {
    for (let index = this.#indexOf(position); ; index += 1) {
      const page = this.#pages[index];
      if (page === undefined) return NONE;
      const bit = Math.max(0, position - page.start);
      for (let at = bit >>> 5, mask = -1 << bit; at < WORDS; at += 1, mask = -1) {
        const word = (page.words[at] ?? 0) & mask;
        if (word !== 0) return page.start + 32 * at + lowestBit(word);
      }
    }
  }

  /** Iterates over the members at or after a position. The set may change meanwhile. */
  *from(position: number): Generator<number> {
    for (let next = this.firstFrom(position); next !== NONE; next = this.firstFrom(next + 1)) yield next;
  }

  /** The number of members from `first` to `last`. */
  countIn(first: number, last: number): number {
    let count = 0;
    for (let index = this.#indexOf(first); ; index += 1) {
      const page = this.#pages[index];
      if (page === undefined || page.start > last) return count;
      const [low, high] = [Math.max(0, first - page.start), Math.min(PAGE_BITS - 1, last - page.start)];
      if (page.count === PAGE_BITS) count += high - low + 1;
      else {
        for (let at = low >>> 5; at <= high >>> 5; at += 1)
          count += bitCount((page.words[at] ?? 0) & maskOf(at, low, high));
      }
    }
  }

  /** Removes the members below a position. */
  deleteBefore(position: number): this {
    for (const { count } of this.#pages.splice(0, this.#indexOf(position))) this.count -= count;
    while (this.first < position) this.delete(this.first);
    return this;
  }

  /** Adds the positions from `first` to `last`. */
  addRange(first: number, last: number): void {
    for (let next = first; next <= last; ) {
      const page = this.#ensurePage(next);
      const [low, high] = [next - page.start, Math.min(PAGE_BITS - 1, last - page.start)];
      for (let at = low >>> 5; at <= high >>> 5; at += 1) this.#setBits(page, at, maskOf(at, low, high));
      next = page.start + PAGE_BITS;
    }
  }

  /** Removes the positions from `first` to `last`, which must all be members. */
  deleteRange(first: number, last: number): void {
    for (let next = first; next <= last; ) {
      const page = this.#ensurePage(next);
      const low = next - page.start;
      const high = Math.min(PAGE_BITS - 1, last - page.start);
      for (let at = low >>> 5; at <= high >>> 5; at += 1) {
        const word = page.words[at] ?? 0;
        const mask = maskOf(at, low, high);
        assert((word & mask) === mask, 'a deleted range has only members');
        page.words[at] = word ^ mask;
      }
      page.count -= high - low + 1;
      this.count -= high - low + 1;
      next = page.start + PAGE_BITS;
      if (page.count === 0) this.#dropRecent(page);
    }
  }

  /** The number of consecutive members from a position on, but at most `max`. */
  runLength(position: number, max: number): number {
    let length = 0;
    while (length < max) {
      const page = this.#pages[this.#indexOf(position + length)];
      if (page === undefined || page.start > position + length) return length;
      const bit = position + length - page.start;
      const gaps = ~(page.words[bit >>> 5] ?? 0) >>> bit;
      if (gaps !== 0) return Math.min(max, length + lowestBit(gaps));
      length += 32 - (bit & 31);
    }
    return max;
  }

  /** Skips members from a position on, a whole page at a time. Returns a position before which it has skipped only members. */
  skipFullPages(position: number): number {
    let next = position;
    for (let index = this.#indexOf(position); ; index += 1) {
      const page = this.#pages[index];
      if (page === undefined || page.start > next || page.count < PAGE_BITS) return next;
      next = page.start + PAGE_BITS;
    }
  }

  /** Adds the members of another set. It may leave out those that are not from `first` to `last`. */
  addAll(other: PositionSet, first = 0, last = NONE): this {
    for (const { start, words } of other.#pages.slice(other.#indexOf(first), other.#indexOf(last) + 1)) {
      const page = this.#ensurePage(start);
      for (let at = 0; at < WORDS; at += 1) this.#setBits(page, at, words[at] ?? 0);
    }
    return this;
  }

  deleteAll(other: PositionSet): this {
    for (const page of this.#pages) {
      const theirs = other.#pages[other.#indexOf(page.start)];
      if (theirs?.start !== page.start) continue;
      for (let at = 0; at < WORDS; at += 1) {
        const word = page.words[at] ?? 0;
        const common = word & (theirs.words[at] ?? 0);
        if (common !== 0) this.#store(page, at, word ^ common, -bitCount(common));
      }
    }
    this.#pages = this.#pages.filter(({ count }) => count > 0);
    return this;
  }

  /** Returns a new set with the members that another one lacks. */
  without(other: PositionSet): PositionSet {
    return new PositionSet().addAll(this).deleteAll(other);
  }

  /** Returns a new set with the members that another one has too. */
  intersection(other: PositionSet): PositionSet {
    return this.without(this.without(other));
  }

  clear(): void {
    this.#pages = [];
    this.count = 0;
  }

  /** Writes `pages u32 | pages x (first position u64 | 128 x u32)`. Bit 0 of the first word is the first position. */
  encode(writer: SectionWriter): void {
    writer.reserve(4 + this.bytes);
    writer.u32(this.#pages.length);
    for (const { start, words } of this.#pages) {
      writer.u64(start);
      for (let at = 0; at < WORDS; at += 1) writer.i32(words[at] ?? 0);
    }
  }

  /** Fills an empty set. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= 1) {
      const page = this.#ensurePage(reader.u64());
      for (let at = 0; at < WORDS; at += 1) this.#setBits(page, at, reader.i32());
    }
  }

  #setBits(page: Page, at: number, bits: number): void {
    const word = page.words[at] ?? 0;
    if ((bits & ~word) !== 0) this.#store(page, at, word | bits, bitCount(bits & ~word));
  }

  #store(page: Page, at: number, word: number, added: number): void {
    page.words[at] = word;
    page.first_word = Math.min(page.first_word, at);
    page.count += added;
    this.count += added;
  }

  /** Removes the page that was used last, which has become empty. */
  #dropRecent(page: Page): void {
    this.#pages.splice(this.#recent, 1);
    if (spare_pages.length < SPARE_PAGES_MAX) spare_pages.push(page);
  }

  #ensurePage(position: number): Page {
    const index = this.#indexOf(position);
    const found = this.#pages[index];
    if (found !== undefined && found.start <= position) return found;
    const page = spare_pages.pop() ?? new Page();
    page.start = position - (position % PAGE_BITS);
    page.first_word = WORDS;
    this.#pages.splice(index, 0, page);
    return page;
  }

  /** The index of the first page that ends after a position. */
  #indexOf(position: number): number {
    const pages = this.#pages;
    const recent = this.#recent < pages.length ? pages[this.#recent] : undefined;
    if (recent !== undefined && recent.start <= position && position < recent.start + PAGE_BITS) return this.#recent;
    let low = 0;
    let high = pages.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((pages[middle]?.start ?? 0) + PAGE_BITS <= position) low = middle + 1;
      else high = middle;
    }
    this.#recent = low;
    return low;
  }
}

/** The bits of word `at` of a page that lie from bit `low` to bit `high` of the page. */
function maskOf(at: number, low: number, high: number): number {
  return (at === low >>> 5 ? -1 << low : -1) & (at === high >>> 5 ? -1 >>> (31 - (high & 31)) : -1);
}

function lowestBit(word: number): number {
  return 31 - Math.clz32(word & -word);
}

function bitCount(word: number): number {
  const pairs = word - ((word >>> 1) & 0x5555_5555);
  const nibbles = (pairs & 0x3333_3333) + ((pairs >>> 2) & 0x3333_3333);
  return Math.imul((nibbles + (nibbles >>> 4)) & 0x0f0f_0f0f, 0x0101_0101) >>> 24;
}

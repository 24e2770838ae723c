import { lowerBound } from '../../../common/binary_search.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { DigestIndex } from '../collections/digest_index.js';
import { DIGEST_BYTES } from '../digests.js';
import type { StepBudget } from '../step_budget.js';

/** An entry is the digest of a `dedup_id`, the id of its message as f64, and the time of the send as f64. */
const ENTRY_BYTES = DIGEST_BYTES + 16;
const ID_AT = DIGEST_BYTES;
const TIME_AT = DIGEST_BYTES + 8;
const PAGE_ENTRIES = 128;

/**
 * The `dedup_id`s that a partition has stored recently, oldest first. Entries lie in pages in their snapshot encoding,
 * so a snapshot copies none of them. With its index, an entry takes 43 to 54 bytes outside the JavaScript heap. Digests
 * are given as `digestText` returns them.
 */
export class DedupWindow {
  /** Null before the first entry, because most partitions never get one. */
  #index: DigestIndex | null = null;
  /** Entries are numbered in the order of their addition. Entry n is in the page with the key floor(n / PAGE_ENTRIES). */
  readonly #pages = new Map<number, Buffer>();
  #first = 0;
  #end = 0;

  get count(): number {
    return this.#end - this.#first;
  }

  /** The time of the oldest entry, or Infinity if there is none. */
  get oldest_ms(): number {
    return this.count === 0 ? Number.POSITIVE_INFINITY : this.#read(this.#first, TIME_AT);
  }

  /** The time of the newest entry, or 0 if there is none. */
  get newest_ms(): number {
    return this.count === 0 ? 0 : this.#read(this.#end - 1, TIME_AT);
  }

  /** The id of the message that was stored with this digest after `after_ms`. */
  find(digest: string, after_ms: number): number | undefined {
    const number = this.#index?.findNewest(prefixOf(digest), (each) => this.#digestOf(each) === digest);
    return number !== undefined && this.#read(number, TIME_AT) > after_ms ? this.#read(number, ID_AT) : undefined;
  }

  /** A time before that of the newest entry is raised to it. */
  add(digest: string, id: number, time_ms: number): void {
    const page = this.#pageOf(this.#end);
    const at = offsetOf(this.#end);
    page.write(digest, at, DIGEST_BYTES, 'latin1');
    page.writeDoubleLE(id, at + ID_AT);
    page.writeDoubleLE(Math.max(time_ms, this.newest_ms), at + TIME_AT);
    this.#append(page);
  }

  /** Removes some of the entries whose time is at most `through_ms`, one for each step. */
  expire(through_ms: number, steps: StepBudget): void {
    while (this.oldest_ms <= through_ms && steps.take()) {
      this.#index?.removeOldest(this.#pageOf(this.#first).readInt32LE(offsetOf(this.#first)));
      this.#first += 1;
      if (offsetOf(this.#first) === 0) this.#pages.delete(this.#first / PAGE_ENTRIES - 1);
    }
  }

  /** See `TimeOrdered`. */
  lowerTimes(to_ms: number, mayContinue: () => boolean): void {
    const first = lowerBound(this.#first, this.#end, (number) => this.#read(number, TIME_AT) <= to_ms);
    for (let number = first; number < this.#end && mayContinue(); number += 1) {
      // A snapshot may refer to the page.
      if (number === first || offsetOf(number) === 0)
        this.#pages.set(Math.floor(number / PAGE_ENTRIES), Buffer.from(this.#pageOf(number)));
      this.#pageOf(number).writeDoubleLE(to_ms, offsetOf(number) + TIME_AT);
    }
  }

  clear(): void {
    this.#index = null;
    this.#pages.clear();
    this.#first = this.#end;
  }

  /** Writes `count u32 | count x entry`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.count);
    for (let number = this.#first; number < this.#end; ) {
      const entries = Math.min(this.#end - number, PAGE_ENTRIES - (number % PAGE_ENTRIES));
      const [page, at] = [this.#pageOf(number), offsetOf(number)];
      // A new view of each page would double the time for which a snapshot blocks the event loop.
      writer.attach(entries === PAGE_ENTRIES ? page : page.subarray(at, at + entries * ENTRY_BYTES));
      number += entries;
    }
  }

  /** Fills a new window. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= PAGE_ENTRIES) {
      const [page, count] = [this.#pageOf(this.#end), Math.min(left, PAGE_ENTRIES)];
      page.set(reader.bytes(count * ENTRY_BYTES));
      for (let added = 0; added < count; added += 1) this.#append(page);
    }
  }

  /** Counts and indexes the next entry, which has been written to its page. */
  #append(page: Buffer): void {
    this.#index ??= new DigestIndex(this.#end);
    this.#index.add(page.readInt32LE(offsetOf(this.#end)));
    this.#end += 1;
  }

  #digestOf(number: number): string {
    return this.#pageOf(number).toString('latin1', offsetOf(number), offsetOf(number) + DIGEST_BYTES);
  }

  #read(number: number, field: number): number {
    return this.#pageOf(number).readDoubleLE(offsetOf(number) + field);
  }

  #pageOf(number: number): Buffer {
    const key = Math.floor(number / PAGE_ENTRIES);
    let page = this.#pages.get(key);
    if (page === undefined) {
      page = Buffer.alloc(PAGE_ENTRIES * ENTRY_BYTES);
      this.#pages.set(key, page);
    }
    return page;
  }
}

function offsetOf(number: number): number {
  return (number % PAGE_ENTRIES) * ENTRY_BYTES;
}

/** The first four bytes of a digest, as a little-endian i32. */
function prefixOf(digest: string): number {
  let prefix = 0;
  for (let at = 3; at >= 0; at -= 1) prefix = (prefix << 8) | digest.charCodeAt(at);
  return prefix;
}

import { lowerBound } from '../../../../common/binary_search.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DIGEST_BYTES } from './digests.js';
import type { StepBudget } from './step_budget.js';

/** An entry is the digest of a `dedup_id`, the id of its message as f64, and the time of the send as f64. */
const ENTRY_BYTES = DIGEST_BYTES + 16;
const ID_AT = DIGEST_BYTES;
const TIME_AT = DIGEST_BYTES + 8;
const PAGE_ENTRIES = 128;

/**
 * The `dedup_id`s that a partition has stored recently, oldest first. Entries lie in pages in their snapshot encoding,
 * so a snapshot copies none of them. Digests are given as `digestText` returns them.
 */
export class DedupWindow {
  /** Entries are numbered in the order of their addition. This maps a digest to the number of its newest entry. */
  readonly #numbers = new Map<string, number>();
  /** Entry n is in the page with the key floor(n / PAGE_ENTRIES). */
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
    const number = this.#numbers.get(digest);
    return number !== undefined && this.#read(number, TIME_AT) > after_ms ? this.#read(number, ID_AT) : undefined;
  }

  /** A time before that of the newest entry is raised to it. */
  add(digest: string, id: number, time_ms: number): void {
    const page = this.#pageOf(this.#end);
    const at = offsetOf(this.#end);
    page.write(digest, at, DIGEST_BYTES, 'latin1');
    page.writeDoubleLE(id, at + ID_AT);
    page.writeDoubleLE(Math.max(time_ms, this.newest_ms), at + TIME_AT);
    this.#numbers.set(digest, this.#end);
    this.#end += 1;
  }

  /** Removes some of the entries whose time is at most `through_ms`, one for each step. */
  expire(through_ms: number, steps: StepBudget): void {
    while (this.oldest_ms <= through_ms && steps.take()) {
      const at = offsetOf(this.#first);
      const digest = this.#pageOf(this.#first).toString('latin1', at, at + DIGEST_BYTES);
      if (this.#numbers.get(digest) === this.#first) this.#numbers.delete(digest);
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
    this.#numbers.clear();
    this.#pages.clear();
    this.#first = this.#end;
  }

  /** Writes `count u32 | count x entry`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.count);
    for (let number = this.#first; number < this.#end; ) {
      const entries = Math.min(this.#end - number, PAGE_ENTRIES - (number % PAGE_ENTRIES));
      writer.attach(this.#pageOf(number).subarray(offsetOf(number), offsetOf(number) + entries * ENTRY_BYTES));
      number += entries;
    }
  }

  /** Fills an empty window. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    const { buffer, byteOffset, length } = reader.bytes(reader.u32() * ENTRY_BYTES);
    const entries = Buffer.from(buffer, byteOffset, length);
    for (let at = 0; at < length; at += ENTRY_BYTES) {
      const digest = entries.toString('latin1', at, at + DIGEST_BYTES);
      this.add(digest, entries.readDoubleLE(at + ID_AT), entries.readDoubleLE(at + TIME_AT));
    }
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

/** Checks every message of one queue, by comparing what its senders were told with what its workers got. */
import { assert } from '../../src/ts/errors.js';

const PAGE_MESSAGES = 1 << 16;
const [CONFIRMED, REJECTED, FOUND, STORED_TWICE, REORDERED] = [1, 2, 4, 8, 16];

/** The numbers of messages that break each guarantee. */
export interface Violations {
  lost: number;
  stored_twice: number;
  reordered: number;
  /** Stored although the send failed with a known outcome, or never happened. */
  wrongly_stored: number;
}

/** The result of a check that has found nothing. */
export const NO_VIOLATIONS: Readonly<Violations> = { lost: 0, stored_twice: 0, reordered: 0, wrongly_stored: 0 };

/**
 * Numbers the messages in the order of their sends, and keeps five bytes for each. A delivery may be recorded before the
 * outcome of its send. A send without a recorded outcome may or may not be stored.
 */
export class Ledger {
  readonly #pages: { readonly flags: Uint8Array; readonly id_hashes: Int32Array }[] = [];
  /** For each key, the highest number that was handled. */
  readonly #latest: Float64Array;
  #count = 0;
  #never_sent = 0;

  /** With 0 `keys`, the messages have no key and no order. */
  constructor(keys: number) {
    this.#latest = new Float64Array(keys);
  }

  get count(): number {
    return this.#count;
  }

  /** Returns the number of a new message. */
  add(): number {
    if (this.#count % PAGE_MESSAGES === 0) {
      this.#pages.push({ flags: new Uint8Array(PAGE_MESSAGES), id_hashes: new Int32Array(PAGE_MESSAGES) });
    }
    return this.#count++;
  }

  keyOf(number: number): string | undefined {
    return this.#latest.length === 0 ? undefined : String(number % this.#latest.length);
  }

  confirm(number: number, id: string): void {
    this.#mark(number, CONFIRMED, id);
  }

  /** Records a send that failed with a known outcome. */
  reject(number: number): void {
    this.#mark(number, REJECTED);
  }

  /** Records that the queue has stored a message, such as a dead letter. Returns whether that is news. */
  find(number: number, id: string): boolean {
    if (Number.isInteger(number) && number >= 0 && number < this.#count)
      return !(this.#mark(number, FOUND, id) & FOUND);
    this.#never_sent += 1;
    return false;
  }

  /** Records that a worker has handled a message. Returns false for a repetition. */
  handle(number: number, id: string): boolean {
    if (!this.find(number, id)) return false;
    if (this.#latest.length === 0) return true;
    const key = number % this.#latest.length;
    if (number < (this.#latest[key] ?? 0)) this.#mark(number, REORDERED);
    else this.#latest[key] = number;
    return true;
  }

  /** Returns the violations, added to `earlier` ones. Call it once the queue is empty. */
  check(earlier: Readonly<Violations> = NO_VIOLATIONS): Violations {
    const found = { ...earlier };
    found.wrongly_stored += this.#never_sent;
    for (const page of this.#pages) {
      for (const flags of page.flags) {
        if (flags & CONFIRMED && !(flags & FOUND)) found.lost += 1;
        if (flags & REJECTED && flags & FOUND) found.wrongly_stored += 1;
        if (flags & STORED_TWICE) found.stored_twice += 1;
        if (flags & REORDERED) found.reordered += 1;
      }
    }
    return found;
  }

  /** Sets a flag, and returns the earlier flags. */
  #mark(number: number, flag: number, id?: string): number {
    const [page, at] = [this.#pages[Math.floor(number / PAGE_MESSAGES)], number % PAGE_MESSAGES];
    assert(page !== undefined, 'a message must be added before it has an outcome');
    const before = page.flags[at] ?? 0;
    let after = before | flag;
    if (id !== undefined) {
      const hash = fnv1a(id);
      if (before & (CONFIRMED | FOUND) && page.id_hashes[at] !== hash) after |= STORED_TWICE;
      page.id_hashes[at] = hash;
    }
    page.flags[at] = after;
    return before;
  }
}

function fnv1a(text: string): number {
  let hash = 0x811c9dc5 | 0;
  for (let at = 0; at < text.length; at += 1) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return hash;
}

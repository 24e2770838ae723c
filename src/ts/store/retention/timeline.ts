/**
 * When and how much was added to a Paxos group, coarsely: marks about a second or a MiB apart. Tells how far back a history of
 * some age or size reaches. Each replica keeps its own, of what its log holds; a restart builds it again from there.
 */

const MARK_MS = 1_000;
const MARK_BYTES = 1024 * 1024;
/** With more marks every other one is forgotten: the oldest are then apart by 2 % or so of all that there is. */
const MARKS_MAX = 8_192;

interface Mark {
  readonly instance: number;
  /** Everything before `instance` was added at this time or earlier. */
  readonly timestamp_ms: number;
  /** Bytes of the items before `instance`. */
  readonly bytes: number;
}

/** See the head of this file. */
export class Timeline {
  #marks: Mark[] = [];
  #newest_ms = 0;
  #bytes = 0;

  /** Number of marks. */
  get marks(): number {
    return this.#marks.length;
  }

  /** Items of so many bytes were added in an instance; instances do not decrease. A clock that goes back stands still here. */
  note(instance: number, timestamp_ms: number, bytes: number): void {
    this.#newest_ms = Math.max(this.#newest_ms, timestamp_ms);
    const last = this.#marks.at(-1);
    const apart =
      last === undefined ||
      (instance > last.instance &&
        (this.#newest_ms - last.timestamp_ms >= MARK_MS || this.#bytes - last.bytes >= MARK_BYTES));
    if (apart) this.#marks.push({ instance, timestamp_ms: this.#newest_ms, bytes: this.#bytes });
    if (this.#marks.length > MARKS_MAX) this.#marks = this.#marks.filter((_, i) => i % 2 === 0);
    this.#bytes += bytes;
  }

  /** The first instance of which something may have been added after `timestamp_ms`; 0 if that may be true of all. */
  firstAfter(timestamp_ms: number): number {
    return this.#marks.findLast((mark) => mark.timestamp_ms <= timestamp_ms)?.instance ?? 0;
  }

  /** The instances from this one on hold the newest `bytes` bytes of items and not much more; 0 if there are not so many. */
  firstOfNewest(bytes: number): number {
    return this.#marks.findLast((mark) => this.#bytes - mark.bytes >= bytes)?.instance ?? 0;
  }

  /** Nothing is asked of what lies before an instance any more. */
  forgetBefore(instance: number): void {
    const at = this.#marks.findLastIndex((mark) => mark.instance <= instance);
    if (at > 0) this.#marks.splice(0, at);
  }
}

import { SettleAction } from '../../../protocol/queues/methods.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { ENDED_LEASES_MAX } from '../limits.js';

/** The ending of a lease that its worker did not settle. Other endings are the `SettleAction` that the worker chose. */
export const LOST = 0;

/** The ending of a lease that expired or was withdrawn, and whose message was aborted. An ack still applies. */
export const ABORTED = 5;
/** The ending of a lease whose workflow has begun to wait. */
export const SUSPENDED = 6;
/** Like `LOST`, for a lease whose expiry has cost an attempt, and whose message has been leased again. From level 5. */
export const EXPIRED = 7;
/** The ending of a lease whose workflow has continued as new. From level 5. */
export const CONTINUED = 8;
/** The stored ending of a lease whose nack has led to an abort, or to its undos. It counts as a nack. From level 5. */
export const NACK_OF_ABORTED = 9;
/** The bit of the encoded count that announces the number of skipped lease numbers. */
const HAS_SKIPPED = 2 ** 31;

/**
 * Issues the lease numbers of one group, and remembers how leases ended, so that a repeated ack, nack or release gets
 * the same answer as the first. Most leases are acknowledged, so a recent lease without a stored ending counts as
 * acknowledged.
 */
export class LeaseNumbers {
  #last = 0;
  /** The numbers up to `#last` that restores have skipped. */
  #skipped = 0;
  /** The endings of lower leases are forgotten. They count as lost, so that an ack never succeeds by mistake. */
  #known_from = 1;
  /** By lease number, oldest first. */
  readonly #endings = new Map<number, number>();

  /** The number of leases issued. */
  get issued(): number {
    return this.#last - this.#skipped;
  }

  /** The highest number that has been issued or skipped. */
  get last(): number {
    return this.#last;
  }

  /** The number of stored endings. */
  get size(): number {
    return this.#endings.size;
  }

  issue(): number {
    this.#last += 1;
    return this.#last;
  }

  /** Continues after a higher number. All leases up to it count as lost. */
  skipThrough(last: number): void {
    this.#skipped += last - this.#last;
    this.#last = last;
    this.forgetAll();
  }

  /** Makes all leases so far count as lost. None of them may be open. */
  forgetAll(): void {
    this.#known_from = this.#last + 1;
    this.#endings.clear();
  }

  /** Records an ack. It takes space only if the lease has outlasted the endings of later ones. */
  acknowledge(lease: number): void {
    if (lease < this.#known_from) this.end(lease, SettleAction.ACK);
  }

  /** Stores how a lease ended. */
  end(lease: number, ending: number): void {
    this.#endings.set(lease, ending);
    if (this.#endings.size <= ENDED_LEASES_MAX) return;
    // Evict many at once, because finding the first entry of a Map takes longer with every earlier deletion.
    for (const oldest of this.#endings.keys()) {
      if (this.#endings.size <= ENDED_LEASES_MAX / 2) break;
      this.#endings.delete(oldest);
      this.#known_from = Math.max(this.#known_from, oldest + 1);
    }
  }

  /** How a lease that is no longer open has ended. */
  endingOf(lease: number): number {
    const stored = this.#endings.get(lease);
    if (stored === NACK_OF_ABORTED) return SettleAction.NACK;
    return stored ?? (lease >= this.#known_from && lease <= this.#last ? SettleAction.ACK : LOST);
  }

  /** Whether the nack of a lease has ended its message as aborted. The message's own status may be gone by now. */
  isNackOfAborted(lease: number): boolean {
    return this.#endings.get(lease) === NACK_OF_ABORTED;
  }

  /**
   * Writes `last u64 | known_from u64 | count u32 | count x (lease u64, ending u32)`. After a restore, the top bit of
   * `count` is set, and `skipped u64` follows it.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(28 + 12 * this.size);
    writer.u64(this.#last).u64(this.#known_from);
    if (this.#skipped === 0) writer.u32(this.size);
    else writer.u32(HAS_SKIPPED + this.size).u64(this.#skipped);
    for (const [lease, ending] of this.#endings) writer.u64(lease).u32(ending);
  }

  decode(reader: SectionReader): void {
    this.#last = reader.u64();
    this.#known_from = reader.u64();
    const count = reader.u32();
    if (count >= HAS_SKIPPED) this.#skipped = reader.u64();
    for (let left = count % HAS_SKIPPED; left > 0; left -= 1) this.#endings.set(reader.u64(), reader.u32());
  }
}

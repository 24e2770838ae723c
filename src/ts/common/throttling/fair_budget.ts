/** The limits of a {@link FairBudget}. */
export interface FairLimits {
  readonly bytes_max: number;
  /** The part of `bytes_max` that one owner may use. */
  readonly owner_bytes_max: number;
}

interface Waiter {
  readonly bytes: number;
  readonly admit: () => void;
}

/**
 * Shares memory among owners, such as queues, so that no owner can take all of it. An owner has room while it and the
 * total are below their limits. The last request may therefore exceed a limit, and no request is too large to run.
 */
export class FairBudget<Owner> {
  readonly #limits: FairLimits;
  readonly #used = new Map<Owner, number>();
  /** The waiting requests of each owner, oldest first. The owner that has waited longest comes first. */
  readonly #waiting = new Map<Owner, Set<Waiter>>();
  #bytes = 0;

  constructor(limits: FairLimits) {
    this.#limits = limits;
  }

  /** Whether the owner is below its own limit. `own_bytes` are those of the asking request, which do not count. */
  isWithinQuota(owner: Owner, own_bytes = 0): boolean {
    return (this.#used.get(owner) ?? 0) - own_bytes < this.#limits.owner_bytes_max;
  }

  /** Like `isWithinQuota`, and also requires the total to be below its limit. */
  hasRoom(owner: Owner, own_bytes = 0): boolean {
    return this.#bytes - own_bytes < this.#limits.bytes_max && this.isWithinQuota(owner, own_bytes);
  }

  /** Counts bytes, whether or not there is room. */
  charge(owner: Owner, bytes: number): void {
    this.#bytes += bytes;
    const used = (this.#used.get(owner) ?? 0) + bytes;
    if (used === 0) this.#used.delete(owner);
    else this.#used.set(owner, used);
  }

  /** Waits for room, and charges the bytes. Resolves to false, and charges nothing, if `timeout_ms` passes first. */
  async take(owner: Owner, bytes: number, timeout_ms?: number): Promise<boolean> {
    // An owner that has room has no waiting request, because `release` admits those at once.
    if (this.hasRoom(owner)) {
      this.charge(owner, bytes);
      return true;
    }
    return new Promise((resolve) => {
      const line = this.#waiting.get(owner) ?? new Set();
      const end = (is_admitted: boolean): void => {
        clearTimeout(timer);
        line.delete(waiter);
        if (line.size === 0) this.#waiting.delete(owner);
        resolve(is_admitted);
      };
      const waiter = { bytes, admit: () => end(true) };
      const timer = timeout_ms === undefined ? undefined : setTimeout(end, timeout_ms, false);
      this.#waiting.set(owner, line.add(waiter));
    });
  }

  /** Gives bytes back, and admits waiting requests. The owners take turns. */
  release(owner: Owner, bytes: number): void {
    this.charge(owner, -bytes);
    for (const [next, line] of this.#waiting) {
      if (this.#bytes >= this.#limits.bytes_max) return;
      const [waiter] = line;
      if (waiter === undefined || !this.isWithinQuota(next)) continue;
      this.charge(next, waiter.bytes);
      waiter.admit();
      // This moves the owner to the end, where the loop reaches it again.
      if (this.#waiting.delete(next)) this.#waiting.set(next, line);
    }
  }
}

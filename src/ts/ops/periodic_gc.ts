/**
 * Keeps the memory of a store steady. For the sake of full load V8 may let a store's heap triple between two collections; at lower
 * loads that takes minutes, in which dead objects and their buffers pile up to a third of the process (docs/optimisations.md, "Memory").
 */

/**
 * Between two looks, of which at most every second one begins a collection. The pause is random: a majority goes on without a replica
 * that is collecting, but replicas that were started together would all collect at the same moment.
 */
const LOOK_MIN_MS = 5_000;
const LOOK_MAX_MS = 15_000;
/** A larger heap is left to V8: the cost of a collection grows with it. */
export const GC_HEAP_BYTES_MAX = 64 * 1024 * 1024;

export interface PeriodicGcOptions {
  /** A count that rises while the store works. One at rest makes little garbage, and is left alone. */
  readonly work: () => number;
  /** Bytes of V8's heap that are in use. */
  readonly heapBytes: () => number;
  /** Begins a collection of the whole heap, without waiting for it. */
  readonly beginCollection: () => void;
}

/** See the head of this file. */
export class PeriodicGc {
  readonly #parts: PeriodicGcOptions;
  /** Garbage of the last look: only a collection of the whole heap clears a WeakRef. Null after a look that began one. */
  #witness: WeakRef<object> | null = null;
  #work = 0;

  constructor(parts: PeriodicGcOptions) {
    this.#parts = parts;
  }

  /** Looks again and again, until it is stopped. */
  start(): { stop(): void } {
    const plan = (): NodeJS.Timeout => {
      const pause_ms = LOOK_MIN_MS + Math.random() * (LOOK_MAX_MS - LOOK_MIN_MS);
      return setTimeout(() => {
        timer = plan();
        this.look();
      }, pause_ms);
    };
    let timer = plan();
    return { stop: () => clearTimeout(timer) };
  }

  /** Begins a collection if the store has worked since the last look, and V8 has made none by itself. */
  look(): void {
    const { work, heapBytes, beginCollection } = this.#parts;
    const work_before = this.#work;
    this.#work = work();
    const is_uncollected = this.#witness?.deref() !== undefined;
    const is_due = is_uncollected && this.#work > work_before && heapBytes() <= GC_HEAP_BYTES_MAX;
    this.#witness = is_due ? null : new WeakRef({});
    if (is_due) beginCollection();
  }
}

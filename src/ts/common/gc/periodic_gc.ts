/**
 * Bounds of the polling interval. At most every second poll starts a collection. The interval is random so that
 * replicas that started together do not collect together: a majority can make progress while one replica collects.
 */
const POLL_MIN_MS = 5_000;
const POLL_MAX_MS = 15_000;
/** No collection is started for a larger heap, because a collection takes longer as the heap grows. */
export const GC_HEAP_BYTES_MAX = 128 * 1024 * 1024;

/** The dependencies of `PeriodicGc`. */
export interface PeriodicGcOptions {
  /**
   * Returns a counter that rises while the store is busy. An idle store makes little garbage and needs no collection.
   */
  readonly work: () => number;
  /** Bytes of V8's heap that are in use. */
  readonly heapBytes: () => number;
  /** Begins a collection of the whole heap, without waiting for it. */
  readonly beginCollection: () => void;
}

/**
 * Keeps a store's memory steady by starting full garbage collections. For throughput at full load, V8 may let the heap
 * triple between collections. At lower loads the heap needs minutes to triple, during which dead objects and their
 * buffers grow to a third of the process's memory. See docs/internals/optimisations.md.
 */
export class PeriodicGc {
  readonly #options: PeriodicGcOptions;
  /**
   * An unreachable symbol from the last poll, or null if that poll started a collection. V8 allocates symbols in the old
   * generation, so a cleared reference shows a full collection. In Node.js 26, a minor one would clear that of an object.
   */
  #canary: WeakRef<symbol> | null = null;
  #work = 0;

  constructor(options: PeriodicGcOptions) {
    this.#options = options;
  }

  /** Polls at random intervals until it is stopped. */
  start(): { stop(): void } {
    const schedule = (): NodeJS.Timeout => {
      const pause_ms = POLL_MIN_MS + Math.random() * (POLL_MAX_MS - POLL_MIN_MS);
      return setTimeout(() => {
        timer = schedule();
        this.poll();
      }, pause_ms);
    };
    let timer = schedule();
    return { stop: () => clearTimeout(timer) };
  }

  /** Starts a collection if the store has been busy since the last poll and V8 has not run one by itself. */
  poll(): void {
    const { work, heapBytes, beginCollection } = this.#options;
    const work_before = this.#work;
    this.#work = work();
    const is_uncollected = this.#canary?.deref() !== undefined;
    const is_due = is_uncollected && this.#work > work_before && heapBytes() <= GC_HEAP_BYTES_MAX;
    this.#canary = is_due ? null : new WeakRef(Symbol('canary'));
    if (is_due) beginCollection();
  }
}

/** A scheduled callback. `sequence` orders events that are due at the same time. */
interface Event {
  readonly at_ms: number;
  readonly sequence: number;
  readonly run: () => void;
}

/** Node reports unhandled rejections only between macrotasks, so the loop has to yield regularly. */
const EVENTS_PER_MACROTASK = 100;

/** Simulated time. Runs events in time order, and simultaneous events in the order in which they were scheduled. */
export class Timeline {
  now_ms = 0;
  events = 0;
  #sequence = 0;
  readonly #heap: Event[] = [];

  after(delay_ms: number, run: () => void): void {
    this.#sequence += 1;
    const event = { at_ms: this.now_ms + delay_ms, sequence: this.#sequence, run };
    const heap = this.#heap;
    let child = heap.push(event) - 1;
    while (child > 0) {
      const parent = (child - 1) >> 1;
      const above = heap[parent];
      if (above === undefined || before(above, event)) break;
      heap[child] = above;
      child = parent;
    }
    heap[child] = event;
  }

  /** Runs events until `until_ms`, or until `done` returns true. Drains the microtask queue after each event. */
  async run(until_ms: number, done: () => boolean = () => false): Promise<void> {
    // `promisesSettled` must be called from a microtask. This await ensures that for every caller.
    await macrotask();
    while (!done() && this.#runNext(until_ms)) {
      await (this.events % EVENTS_PER_MACROTASK === 0 ? macrotask() : promisesSettled());
    }
  }

  /** Like `run`, for a simulation that uses no promises. */
  runSync(until_ms: number, done: () => boolean = () => false): void {
    while (!done()) if (!this.#runNext(until_ms)) return;
  }

  /** Runs the next event. If none is due by `until_ms`, moves the clock there and returns false. */
  #runNext(until_ms: number): boolean {
    const first = this.#heap[0];
    if (first === undefined || first.at_ms > until_ms) {
      this.now_ms = until_ms;
      return false;
    }
    this.#removeFirst();
    this.now_ms = first.at_ms;
    this.events += 1;
    first.run();
    return true;
  }

  #removeFirst(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let parent = 0;
    for (;;) {
      let child = 2 * parent + 1;
      let least = heap[child];
      if (least === undefined) break;
      const right = heap[child + 1];
      if (right !== undefined && before(right, least)) {
        child += 1;
        least = right;
      }
      if (before(last, least)) break;
      heap[parent] = least;
      parent = child;
    }
    heap[parent] = last;
  }
}

/**
 * Resolves once the microtask queue is empty: a `nextTick` callback queued from a microtask runs only then. This costs
 * less than half as much as a macrotask.
 */
function promisesSettled(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve));
}

function macrotask(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function before(a: Event, b: Event): boolean {
  return a.at_ms < b.at_ms || (a.at_ms === b.at_ms && a.sequence < b.sequence);
}

/** Measures how much work each event loop callback does, including the microtasks that follow it. */
export class CallbackWork {
  /** The largest amount of work done by one callback. */
  max_per_callback = 0;
  #current = 0;

  add(work: number): void {
    // A `nextTick` callback queued from a microtask runs only once the microtask queue is empty.
    if (this.#current === 0) queueMicrotask(() => process.nextTick(() => this.#end()));
    this.#current += work;
    this.max_per_callback = Math.max(this.max_per_callback, this.#current);
  }

  #end(): void {
    this.#current = 0;
  }
}

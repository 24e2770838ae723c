/** Counts work by the callback of the event loop in which it is done, with the promise reactions that follow that callback. */
export class CallbackWork {
  /** The most that one callback did. */
  most = 0;
  #current = 0;

  add(work: number): void {
    // A tick that a promise reaction asks for comes when no reaction is left.
    if (this.#current === 0) queueMicrotask(() => process.nextTick(() => this.#end()));
    this.#current += work;
    this.most = Math.max(this.most, this.#current);
  }

  #end(): void {
    this.#current = 0;
  }
}

/** A fake clock that lets pending microtasks finish and then jumps to the next timer. */
export class VirtualTime {
  now_ms = 0;
  #timers: { readonly at_ms: number; readonly resolve: () => void }[] = [];

  /** Resolves when the clock has advanced by `wait_ms`. */
  pause(wait_ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#timers.push({ at_ms: this.now_ms + Math.max(0, wait_ms), resolve });
    });
  }

  /** Fires all timers that are due up to `end_ms`, in order, and advances the clock to that time. */
  async runUntil(end_ms: number): Promise<void> {
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      this.#timers.sort((a, b) => a.at_ms - b.at_ms);
      const next = this.#timers[0];
      if (next === undefined || next.at_ms > end_ms) break;
      this.#timers.shift();
      this.now_ms = next.at_ms;
      next.resolve();
    }
    this.now_ms = end_ms;
  }
}

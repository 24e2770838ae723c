/** A fake clock that jumps from one timer to the next. */
export class Clock {
  now_ms = 1_000;
  #timers: { readonly at_ms: number; readonly run: () => void }[] = [];

  monotonic_ms(): number {
    return this.now_ms;
  }

  after(delay_ms: number, run: () => void): () => void {
    const timer = { at_ms: this.now_ms + delay_ms, run };
    this.#timers.push(timer);
    return () => {
      this.#timers = this.#timers.filter((other) => other !== timer);
    };
  }

  get timer_count(): number {
    return this.#timers.length;
  }

  /** Advances the clock and runs the timers that become due. */
  advance(duration_ms: number): void {
    const until_ms = this.now_ms + duration_ms;
    for (;;) {
      const [next] = this.#timers.sort((a, b) => a.at_ms - b.at_ms);
      if (next === undefined || next.at_ms > until_ms) break;
      this.#timers.shift();
      this.now_ms = next.at_ms;
      next.run();
    }
    this.now_ms = until_ms;
  }
}

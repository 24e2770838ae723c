/** A readers-writer lock around handlers, so that an item that is suspected of killing the process can run alone. */

/** How often the gate checks whether the first waiting handler still needs to run alone. */
const RECHECK_MS = 250;

interface Waiter {
  readonly needsIsolation: () => boolean;
  readonly resolve: (isolated: boolean) => void;
}

/**
 * Admits any number of ordinary handlers, or one isolated handler that runs alone, in order of arrival. Each queue's
 * `handlers_concurrent_max` bounds the number of waiters.
 */
export class HandlerGate {
  /**
   * Number of poison items (items that kill the process) identified so far. A poison item explains the earlier crashes,
   * so each increase lets the other suspected items run concurrently again.
   */
  poison_items = 0;
  readonly #waiting: Waiter[] = [];
  #running = 0;
  #isolated = false;
  #recheck: NodeJS.Timeout | undefined;

  /** Admits an ordinary handler if it need not wait. The caller must call `leave` if the result is true. */
  tryEnter(): boolean {
    if (this.#isolated || this.#waiting.length > 0) return false;
    this.#running += 1;
    return true;
  }

  /** Waits for a turn, and resolves to whether the handler runs alone. The caller must call `leave` afterwards. */
  enter(needsIsolation: () => boolean): Promise<boolean> {
    return new Promise((resolve) => {
      this.#waiting.push({ needsIsolation, resolve });
      this.#recheck ??= setInterval(() => this.#admit(), RECHECK_MS).unref();
      this.#admit();
    });
  }

  /** Ends a turn. */
  leave(): void {
    this.#running -= 1;
    this.#isolated = false;
    if (this.#waiting.length > 0) this.#admit();
  }

  #admit(): void {
    for (let [next] = this.#waiting; next !== undefined; [next] = this.#waiting) {
      if (this.#isolated) return;
      const isolated = next.needsIsolation();
      if (isolated && this.#running > 0) return;
      this.#waiting.shift();
      this.#running += 1;
      this.#isolated = isolated;
      next.resolve(isolated);
    }
    clearInterval(this.#recheck);
    this.#recheck = undefined;
  }
}

/** The gate of all consumers in this process, because a crash ends the handlers of every queue and topic. */
export const HANDLER_GATE = new HandlerGate();

import { Backoff, type BackoffLimits, pause } from '../../common/time/backoff.js';
import type { QItem } from '../../protocol/messages.js';
import type { Outcome } from '../fetch/handling_counts.js';

/** Waits between attempts to forward failed items. */
const FORWARD_BACKOFF: BackoffLimits = { first_ms: 200, longest_ms: 2_000 };

/**
 * Makes one attempt to forward items to their retry queues or the dead letters. Calls `onDead` for each new dead
 * letter, and resolves to the items that need another attempt.
 */
export type ForwardFailed = (
  items: readonly QItem[],
  signal: AbortSignal,
  onDead: (item: QItem) => void,
) => Promise<ReadonlySet<QItem>>;

interface Waiting {
  readonly item: QItem;
  readonly resolve: (outcome: Outcome | null) => void;
}

/**
 * Buffers the failed items of one queue until they are forwarded. Each attempt takes all buffered items in the order in
 * which they failed, and items that it could not forward stay at the front, so that items of one key never overtake
 * each other.
 */
export class RetryBuffer {
  readonly #forward: ForwardFailed;
  readonly #signal: AbortSignal;
  #waiting: readonly Waiting[] = [];
  #running = false;

  /** When `signal` fires, the buffered items are abandoned. */
  constructor(forward: ForwardFailed, signal: AbortSignal) {
    this.#forward = forward;
    this.#signal = signal;
  }

  /** Resolves when the item is forwarded, however many attempts that takes, or to null if it is abandoned. */
  push(item: QItem): Promise<Outcome | null> {
    return new Promise((resolve) => {
      this.#waiting = [...this.#waiting, { item, resolve }];
      if (!this.#running) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#running = true;
    // Wait one microtask, so that items that fail together are sent together.
    await Promise.resolve();
    const backoff = new Backoff(FORWARD_BACKOFF);
    while (this.#waiting.length > 0 && !this.#signal.aborted) {
      const round = this.#waiting;
      const dead = new Set<QItem>();
      const left = await this.#forward(
        round.map(({ item }) => item),
        this.#signal,
        (item) => dead.add(item),
      );
      this.#waiting = [...round.filter(({ item }) => left.has(item)), ...this.#waiting.slice(round.length)];
      for (const { item, resolve } of round) if (!left.has(item)) resolve(dead.has(item) ? 'dead_lettered' : 'retried');
      if (left.size === 0) backoff.reset();
      else await pause(backoff.next(), this.#signal);
    }
    for (const { resolve } of this.#waiting) resolve(null);
    this.#waiting = [];
    this.#running = false;
  }
}

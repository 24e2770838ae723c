import { Backoff, type BackoffLimits, pause } from '../../common/backoff.js';
import type { QItem } from '../../protocol/messages.js';
import type { Outcome } from '../fetch/handling_counts.js';

/** Waits between tries to hand failed items over. */
const HAND_OVER_BACKOFF: BackoffLimits = { first_ms: 200, longest_ms: 2_000 };

/**
 * One try to hand items over to their retry queues or to the dead letters: resolves to those that are left. `onDead` is told of
 * each that is a dead letter now.
 */
export type HandOver = (
  items: readonly QItem[],
  signal: AbortSignal,
  onDead: (item: QItem) => void,
) => Promise<ReadonlySet<QItem>>;

interface Waiting {
  readonly item: QItem;
  readonly resolve: (outcome: Outcome | null) => void;
}

/**
 * Failed items of one queue on their way into the next queues of their chains, in the order in which they failed: a try
 * takes all that wait, those left come first in the next, so that items of one key never overtake each other.
 */
export class RetryLine {
  readonly #handOver: HandOver;
  readonly #signal: AbortSignal;
  #waiting: readonly Waiting[] = [];
  #running = false;

  /** Gives up what is left when `signal` fires. */
  constructor(handOver: HandOver, signal: AbortSignal) {
    this.#handOver = handOver;
    this.#signal = signal;
  }

  /** Resolves when the item is handed over, however often that has to be tried; to null if it was given up. */
  push(item: QItem): Promise<Outcome | null> {
    return new Promise((resolve) => {
      this.#waiting = [...this.#waiting, { item, resolve }];
      if (!this.#running) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#running = true;
    // What fails in the same turn goes together.
    await Promise.resolve();
    const backoff = new Backoff(HAND_OVER_BACKOFF);
    while (this.#waiting.length > 0 && !this.#signal.aborted) {
      const round = this.#waiting;
      const dead = new Set<QItem>();
      const left = await this.#handOver(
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

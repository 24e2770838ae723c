import type { NamedQueuesOptions } from '../../host/context.js';

/** A commit has waited if the thread was idle for this long, and for this fraction of the commit's time. */
const IDLE_MS_MIN = 1.5;
const IDLE_FRACTION_MIN = 0.2;
/** A commit that has waited adds 1 to the score. Any other subtracts the penalty, so two in three must wait. */
const PENALTY = 2;
const SLOW_SCORE = 6;
const SCORE_MAX = 16;

/**
 * Finds out whether a replica's commits wait for a disk or the network. Their duration cannot tell that from a busy
 * thread, so this class measures how long the thread is idle during them.
 */
export class CommitWaits {
  readonly #clocks: Pick<NamedQueuesOptions, 'environment' | 'idleMs'>;
  #score = 0;

  constructor(clocks: Pick<NamedQueuesOptions, 'environment' | 'idleMs'>) {
    this.#clocks = clocks;
  }

  /** Whether most recent commits have waited. */
  get are_slow(): boolean {
    return this.#score >= SLOW_SCORE;
  }

  /** The thread's total idle time. */
  get idle_ms(): number {
    return this.#clocks.idleMs?.() ?? 0;
  }

  /** Records a commit that has just ended. The arguments are the monotonic time and `idle_ms` at its proposal. */
  record(began_ms: number, began_idle_ms: number): void {
    const took_ms = this.#clocks.environment.monotonic_ms() - began_ms;
    const has_waited = this.idle_ms - began_idle_ms >= Math.max(IDLE_MS_MIN, took_ms * IDLE_FRACTION_MIN);
    this.#score = has_waited ? Math.min(SCORE_MAX, this.#score + 1) : Math.max(0, this.#score - PENALTY);
  }
}

import type { Environment } from '../../../common/environment.js';

/** The longest deferral, and the longest gap between sends that makes another send likely within that time. */
const DEFER_MS = 5;

/**
 * Defers the acks of one Paxos group until its next command, while sends follow each other closely. An ack then shares
 * that command's commit. A commit of its own would take CPU time on every replica from the next delivery.
 */
export class DeferredAcks {
  readonly #environment: Environment;
  readonly #proposals: (() => void)[] = [];
  #cancelTimer = (): void => undefined;
  #last_send_ms = Number.NEGATIVE_INFINITY;
  #send_gap_ms = Number.POSITIVE_INFINITY;

  constructor(environment: Environment) {
    this.#environment = environment;
  }

  /** Records that a send is being proposed. */
  noteSend(): void {
    const now_ms = this.#environment.monotonic_ms();
    this.#send_gap_ms = now_ms - this.#last_send_ms;
    this.#last_send_ms = now_ms;
  }

  /** Calls `propose` at the next `flush` if a send is likely to come soon, and otherwise at once. */
  add(propose: () => void): void {
    const gap_ms = Math.max(this.#send_gap_ms, this.#environment.monotonic_ms() - this.#last_send_ms);
    if (gap_ms > DEFER_MS) propose();
    else if (this.#proposals.push(propose) === 1)
      this.#cancelTimer = this.#environment.after(DEFER_MS, () => this.flush());
  }

  /** Proposes the deferred acks. Call it before any other command, so that none overtakes them. */
  flush(): void {
    if (this.#proposals.length === 0) return;
    this.#cancelTimer();
    for (const propose of this.#proposals.splice(0)) propose();
  }
}

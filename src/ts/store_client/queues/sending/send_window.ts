import { WINDOW_MESSAGES_MAX } from '../../../common/queue_api/api_limits.js';
import type { Environment } from '../../../common/time/environment.js';
import { PhxError } from '../../../errors.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { type CallOptions, TIMEOUT_MS } from '../connection/connection.js';

/** The numbers with which one request is sent. */
export interface Numbering {
  readonly sequences: readonly number[];
  readonly settled_below: number;
}

/**
 * Numbers the messages that one producer sends to one partition. A request waits while it is too far ahead of the
 * oldest unfinished one, because the store would otherwise refuse that request or its retry.
 */
export class SendWindow {
  readonly #environment: Environment;
  #next_sequence: number;
  /** The first sequence numbers of the unfinished requests, ascending. */
  readonly #open = new Set<number>();
  /** The function that starts each waiting request, by its last sequence number, ascending. */
  readonly #waiting = new Map<number, () => void>();

  constructor(environment: Environment, first_sequence: number) {
    this.#environment = environment;
    this.#next_sequence = first_sequence;
  }

  /** Whether no request is unfinished. */
  get is_idle(): boolean {
    return this.#open.size === 0;
  }

  /** Calls `send` with the numbers for `count` messages, and with the time that is left. */
  async run<Result>(
    count: number,
    options: CallOptions,
    send: (numbering: Numbering, options: CallOptions) => Promise<Result>,
  ): Promise<Result> {
    const first = this.#next_sequence;
    const last = first + count - 1;
    this.#next_sequence += count;
    this.#open.add(first);
    try {
      const options_left = this.#fits(last) ? options : await this.#waitUntilFits(last, options);
      const sequences = Array.from({ length: count }, (_, at) => first + at);
      return await send({ sequences, settled_below: this.#settled_below }, options_left);
    } finally {
      this.#open.delete(first);
      for (const [waiting_last, start] of this.#waiting) {
        if (!this.#fits(waiting_last)) break;
        start();
      }
    }
  }

  get #settled_below(): number {
    const [oldest = this.#next_sequence] = this.#open;
    return oldest;
  }

  #fits(last: number): boolean {
    return last - this.#settled_below < WINDOW_MESSAGES_MAX;
  }

  #waitUntilFits(last: number, { timeout_ms = TIMEOUT_MS, signal, caller }: CallOptions): Promise<CallOptions> {
    const environment = this.#environment;
    const until_ms = environment.monotonic_ms() + timeout_ms;
    return new Promise((resolve, reject) => {
      const end = (error?: PhxError): void => {
        this.#waiting.delete(last);
        cancelTimer?.();
        signal?.removeEventListener('abort', abort);
        if (error === undefined)
          resolve({ timeout_ms: Math.max(0, until_ms - environment.monotonic_ms()), signal, caller });
        else reject(error);
      };
      const abort = (): void => end(new PhxError('ABORTED', 'the send was aborted'));
      const expire = (): void => end(new QueueError('overloaded', 'earlier sends to the partition have not finished'));
      const cancelTimer = Number.isFinite(timeout_ms) ? environment.after(timeout_ms, expire) : undefined;
      this.#waiting.set(last, end);
      if (signal?.aborted === true) abort();
      else signal?.addEventListener('abort', abort);
    });
  }
}

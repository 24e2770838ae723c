/** Tracks the requests in flight, to bound their memory, to notice clients that hang up, and to close gracefully. */

import { FairBudget } from '../../common/throttling/fair_budget.js';
import { PROCESS_ENVIRONMENT } from '../../common/time/environment.js';
import { ClusterClock } from '../cluster_clock.js';
import type { Exchange } from './exchange.js';
import { Listings } from './messages/listings.js';
import { ApiError, overloaded } from './problem.js';
import { SendAdmission } from './sending/send_admission.js';

/**
 * The sends that a gateway works on at once, by the size of their bodies. A send in flight takes several
 * times its size in copies.
 */
const LARGE_SEND_LIMITS = { bytes_max: 24 * 1024 * 1024, owner_bytes_max: 12 * 1024 * 1024 };
const SMALL_SEND_LIMITS = { bytes_max: 8 * 1024 * 1024, owner_bytes_max: 4 * 1024 * 1024 };
/** The receives that may wait at once. Each counts as one byte, and takes far more memory than its request. */
const WAIT_LIMITS = { bytes_max: 8_000, owner_bytes_max: 6_000 };

/** The requests in flight on one gateway. */
export class Traffic {
  /** For `Exchange`: the bodies of requests, by queue. */
  readonly bodies: FairBudget<string>;
  /** For `Exchange`: the large replies that their clients have not read yet, by queue. */
  readonly replies: FairBudget<string>;
  /** For `Exchange`: the large sends in progress, by queue. */
  readonly large_sends = new FairBudget<string>(LARGE_SEND_LIMITS);
  /** For `Exchange`: the other sends, which never wait for large ones. */
  readonly small_sends = new FairBudget<string>(SMALL_SEND_LIMITS);
  /** For `Exchange`: the large and the small sends that wait for their stores. */
  readonly large_admission = new SendAdmission(PROCESS_ENVIRONMENT);
  readonly small_admission = new SendAdmission(PROCESS_ENVIRONMENT);
  /** For `Exchange`: the receives that wait for messages, by queue. */
  readonly waits = new FairBudget<string>(WAIT_LIMITS);
  /** For `Exchange`: the clock that tells whether a request is late. */
  readonly clock: ClusterClock;
  readonly listings = new Listings();
  /** The number of open streams. */
  streams = 0;
  /** The number of replies on all streams that are not written yet. */
  unwritten_replies = 0;
  /** Is told about the replies that the hooks of Fastify do not see: those on streams, and early refusals. */
  onDirectReply: (route: string, status: number, elapsed_ms: number) => void = () => undefined;
  readonly #bytes_max: number;
  readonly #exchanges = new Set<Exchange>();
  #bytes = 0;
  #is_closing = false;
  #onDrained: (() => void) | undefined;

  constructor(bytes_max: number, clock = new ClusterClock()) {
    this.clock = clock;
    this.#bytes_max = bytes_max;
    // Senders cannot starve workers, one queue cannot starve another, and small requests keep a quarter.
    const large = { bytes_max: (bytes_max * 3) / 8, owner_bytes_max: bytes_max / 4 };
    this.bodies = new FairBudget(large);
    this.replies = new FairBudget(large);
  }

  get is_closing(): boolean {
    return this.#is_closing;
  }

  /** The size of the requests and replies in flight. */
  get bytes(): number {
    return this.#bytes;
  }

  get is_overloaded(): boolean {
    return this.#bytes > this.#bytes_max;
  }

  /** Starts to track a request. The caller must call `end` on the result once it has handled the request. */
  track<Each extends Exchange>(exchange: Each): Each {
    this.#exchanges.add(exchange);
    return exchange;
  }

  /** Throws ApiError once the gateway is closing. */
  checkOpen(): void {
    if (this.#is_closing) throw new ApiError('unavailable', 'the server is shutting down: use another node');
  }

  /** Throws ApiError if the gateway should take on no more work. */
  checkCapacity(): void {
    if (this.is_overloaded) throw overloaded();
  }

  /** Ends the long polls, and resolves once no request is in flight. */
  drain(): Promise<void> {
    this.#is_closing = true;
    for (const exchange of this.#exchanges) exchange.interrupt();
    return new Promise((resolve) => {
      this.#onDrained = resolve;
      if (this.#exchanges.size === 0) resolve();
    });
  }

  /** For `Exchange`: counts more bytes as in flight. */
  add(bytes: number): void {
    this.#bytes += bytes;
  }

  /** For `Exchange`: forgets a request and its bytes. */
  remove(exchange: Exchange, bytes: number): void {
    this.#bytes -= bytes;
    this.#exchanges.delete(exchange);
    if (this.#exchanges.size === 0) this.#onDrained?.();
  }
}

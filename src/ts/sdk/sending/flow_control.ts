/** Decides how much a sender accepts and has in flight, so that an overload costs only the excess. */
import { CongestionWindow, clientTargetMs, type Flight } from '../../common/congestion_window.js';
import { DrainRate } from '../../common/drain_rate.js';
import { PhxQueueError } from '../errors.js';
import { BATCH_MESSAGES_MAX } from '../limits.js';
import type { PendingSend } from './send_request.js';

/** The size of the unfinished sends from which further calls fail. */
const BUFFER_BYTES_MAX = 256 * 1024 * 1024;
/** The memory that an unfinished send needs besides its content. */
const SEND_OVERHEAD_BYTES = 512;
/** See `CongestionWindow.room`. */
const EXTRA_BYTES = 192 * 1024;

/** Counts the unfinished sends to one queue, and measures how fast the cluster confirms them. */
export class FlowControl {
  readonly #timeout_ms: number;
  readonly #window: CongestionWindow;
  readonly #rate: DrainRate;
  /** The unfinished sends, and those of them that are in flight. */
  #messages = 0;
  #bytes = 0;
  #messages_in_flight = 0;

  constructor(timeout_ms: number) {
    this.#timeout_ms = timeout_ms;
    this.#window = new CongestionWindow(clientTargetMs(timeout_ms), Number.POSITIVE_INFINITY);
    this.#rate = new DrainRate(timeout_ms);
  }

  /** Whether no send is unfinished. */
  get is_idle(): boolean {
    return this.#messages === 0;
  }

  /** The bytes that further requests may carry now. */
  get room_bytes(): number {
    return this.#window.room(EXTRA_BYTES);
  }

  /** See `DrainRate.neededMs`. It is 0 without a backlog. */
  get needed_ms(): number {
    return this.#hasBacklog() ? this.#rate.neededMs(this.#window.latency_ms) : 0;
  }

  /** Throws `buffer_full` or `overloaded` unless the sender can take a call with this many sends. */
  admit(count: number): void {
    const buffered_bytes = this.#bytes + SEND_OVERHEAD_BYTES * this.#messages;
    if (buffered_bytes >= BUFFER_BYTES_MAX) {
      const problem = `unfinished sends fill the client's buffer of ${BUFFER_BYTES_MAX} bytes: await some of them first`;
      throw new PhxQueueError('buffer_full', problem, { retryable: true });
    }
    // A send must have time for two requests at its turn, and the estimate already includes one.
    if (this.#rate.admit(count, this.#messages, buffered_bytes, this.#timeout_ms - this.needed_ms / 2)) return;
    const problem = `the cluster cannot store the ${this.#messages} earlier sends and this one within ${this.#timeout_ms} ms`;
    throw new PhxQueueError('overloaded', `${problem}: send more slowly, or try again later`, { retryable: true });
  }

  /** Counts a new send. */
  add({ bytes }: PendingSend): void {
    this.#messages += 1;
    this.#bytes += bytes;
  }

  /** Stops counting a send that has never left. */
  drop({ bytes }: PendingSend): void {
    this.#messages -= 1;
    this.#bytes -= bytes;
    if (!this.#hasBacklog()) this.#rate.reset();
  }

  /** Counts the sends of a request as in flight. Pass the result to `end`. */
  begin(sends: readonly PendingSend[], now_ms: number): Flight {
    let bytes = 0;
    for (const send of sends) bytes += send.bytes;
    this.#messages_in_flight += sends.length;
    return this.#window.begin(bytes, now_ms);
  }

  /** Stops counting the sends of a request that has its outcome. */
  end(sends: readonly PendingSend[], flight: Flight, now_ms: number): void {
    let [stored, stored_bytes] = [0, 0];
    for (const { state, bytes } of sends) {
      if (state !== 'stored') continue;
      stored += 1;
      stored_bytes += bytes;
    }
    this.#messages -= sends.length;
    this.#messages_in_flight -= sends.length;
    this.#bytes -= flight.bytes;
    this.#window.end(flight, stored_bytes, now_ms);
    if (!this.#hasBacklog()) this.#rate.reset();
    else if (stored > 0) this.#rate.record(stored, stored_bytes + SEND_OVERHEAD_BYTES * stored, now_ms);
  }

  /** Whether the waiting sends fill a request. Fewer may only be waiting for their keys, which says nothing about the rate. */
  #hasBacklog(): boolean {
    const waiting_bytes = this.#bytes - this.#window.bytes;
    return this.#messages - this.#messages_in_flight >= BATCH_MESSAGES_MAX || waiting_bytes >= EXTRA_BYTES;
  }
}

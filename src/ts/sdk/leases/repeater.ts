/** Decides which failed acks, nacks and releases a worker repeats, and when. */
import { Backoff, type BackoffLimits } from '../../common/time/backoff.js';
import { now, startTimer } from '../base/clock.js';
import { isTransient, type PhxQueueError } from '../base/errors.js';
import { CLOSE_GRACE_MS } from '../base/limits.js';

const REPEAT_BACKOFF: BackoffLimits = { first_ms: 100, longest_ms: 1_000 };

/** What the repeater needs of a lease. */
interface Settling {
  readonly lease_ms: number;
  readonly onFailure: ((error: unknown) => void) | undefined;
}

interface Repetition {
  readonly backoff: Backoff;
  /** When the first failure came that `isUnexplained`. */
  unexplained_ms: number | undefined;
}

/**
 * Giving a settlement up would block the message's key until the lease expires, and then run its handler again. The
 * server's lease can outlast an outage of any length, so only an answer or a `close` ends the repetitions of an outage.
 */
export class Repeater {
  readonly #repetitions = new Map<Settling, Repetition>();
  readonly #worker: { readonly is_closing: boolean };
  readonly #onBegin: () => void;

  /** `onBegin` is called when `count` has risen. */
  constructor(worker: { readonly is_closing: boolean }, onBegin: () => void) {
    this.#worker = worker;
    this.#onBegin = onBegin;
  }

  /** The number of settlements that have failed, and are being repeated. */
  get count(): number {
    return this.#repetitions.size;
  }

  /** Takes the outcome of an attempt. Returns true if it will call `again`, and then reports the first failure. */
  repeats(lease: Settling, error: PhxQueueError, again: () => void): boolean {
    const known = this.#repetitions.get(lease);
    const repetition = known ?? { backoff: new Backoff(REPEAT_BACKOFF), unexplained_ms: undefined };
    if (!this.#mayHelp(lease, error, repetition)) return false;
    startTimer(again, repetition.backoff.next());
    if (known !== undefined) return true;
    this.#repetitions.set(lease, repetition);
    lease.onFailure?.(error);
    this.#onBegin();
    return true;
  }

  /** Notes that a settlement has its final outcome. */
  forget(lease: Settling): void {
    if (this.#repetitions.size > 0) this.#repetitions.delete(lease);
  }

  #mayHelp({ lease_ms }: Settling, error: PhxQueueError, repetition: Repetition): boolean {
    const { is_closing } = this.#worker;
    if (isTransient(error) && !is_closing) return true;
    if (!isUnexplained(error)) return false;
    // A proxy may refuse this one request for good, while it passes the extensions.
    repetition.unexplained_ms ??= now();
    return now() - repetition.unexplained_ms < (is_closing ? CLOSE_GRACE_MS : lease_ms);
  }
}

/** Whether a failure says nothing about its request, like the 500 or 404 of a proxy whose servers are restarting. */
export function isUnexplained({ code, status, outcomeUnknown }: PhxQueueError): boolean {
  return code === 'bad_reply' ? status !== 413 : code === 'internal' && outcomeUnknown;
}

import { Backoff } from '../../../common/time/backoff.js';
import type { Environment } from '../../../common/time/environment.js';
import type { QueueError } from '../../../protocol/queues/errors.js';

const RETRY_BACKOFF = { first_ms: 10, longest_ms: 200 };

/** The time limits of one call to a master. */
export interface RetryLimits {
  readonly timeout_ms: number;
  /** Applies while it is certain that the call has had no effect. */
  readonly patience_ms: number;
  /** The limit of the first attempt. After a slow attempt, the others get twice as long. */
  readonly attempt_ms: number;
  /** The call ends at this time at the latest, by the monotonic clock. */
  readonly until_ms: number;
}

/** Decides how long each attempt of a call may take, and whether another one follows. */
export class Retries {
  /** Whether a failed attempt may have taken effect. */
  outcome_unknown = false;
  readonly #environment: Environment;
  readonly #limits: RetryLimits;
  readonly #first_ms: number;
  readonly #until_ms: number;
  /** When the latest attempt began, and how long it may take. */
  #began_ms = 0;
  #attempt_ms: number;
  #backoff: Backoff | undefined;
  #overload: QueueError | undefined;

  constructor(environment: Environment, limits: RetryLimits) {
    this.#environment = environment;
    this.#limits = limits;
    this.#first_ms = environment.monotonic_ms();
    this.#until_ms = Math.min(this.#first_ms + limits.timeout_ms, limits.until_ms);
    this.#attempt_ms = limits.attempt_ms;
  }

  /** The time until the call's limit. */
  get left_ms(): number {
    return Math.max(0, this.#until_ms - this.#environment.monotonic_ms());
  }

  /** The time from the call to the start of its latest attempt. */
  get age_ms(): number {
    return Math.ceil(this.#began_ms - this.#first_ms);
  }

  /** Starts an attempt, and returns its time limit. */
  begin(): number {
    this.#began_ms = this.#environment.monotonic_ms();
    return Math.min(this.#attempt_ms, Math.max(1, Math.ceil(this.#until_ms - this.#began_ms)));
  }

  /** Ends a failed attempt, and returns the failure to report if no other attempt follows. */
  end(failure: QueueError): QueueError {
    const now_ms = this.#environment.monotonic_ms();
    // A timer may fire one millisecond early.
    if (now_ms - this.#began_ms >= this.#attempt_ms - 1) this.#attempt_ms = 2 * this.#limits.attempt_ms;
    // The call's time limit may end an attempt before the store refuses it again, which is no sign of an outage.
    const is_cut_short = failure.reason === 'unavailable' && now_ms >= this.#until_ms - 1 && !this.outcome_unknown;
    const reported = (is_cut_short && this.#overload) || failure;
    this.#overload = reported.reason === 'overloaded' ? reported : undefined;
    return reported;
  }

  /** Makes the next pause the shortest, because the call has a new target. */
  resetBackoff(): void {
    this.#backoff?.reset();
  }

  /** Returns the pause before the next attempt, or undefined if no time is left for one. */
  nextPause(): number | undefined {
    this.#backoff ??= new Backoff(RETRY_BACKOFF, () => this.#environment.random() / 2 ** 48);
    const pause_ms = this.#backoff.next();
    const patient_until_ms = this.outcome_unknown ? Infinity : this.#first_ms + this.#limits.patience_ms;
    const has_time = this.#environment.monotonic_ms() + pause_ms < Math.min(this.#until_ms, patient_until_ms);
    return has_time ? pause_ms : undefined;
  }
}

import { Backoff, type BackoffLimits } from '../../common/time/backoff.js';
import type { EnqueueError } from '../../store_client/enqueue_error.js';
import { producer_events } from '../events.js';

/** Backoff between probes of a blocked store. */
const PROBE_BACKOFF: BackoffLimits = { first_ms: 500, longest_ms: 30_000 };
/** Error codes that indicate a problem with the store rather than with the request. */
const STORE_FAULTS: ReadonlySet<string> = new Set([
  'RPC_CONNECT',
  'RPC_IO',
  'NO_MASTER',
  'NOT_MASTER',
  'PROPOSE_TIMEOUT',
  'PROPOSE_FAST_REJECT',
]);

interface FailingStore {
  failures: number;
  readonly backoff: Backoff;
  /** When the next probe may be sent, or 0 if the store is not blocked. */
  probe_at_ms: number;
}

interface CircuitBreakerOptions {
  readonly topic_id: number;
  /** Number of consecutive failures that blocks a store. 0 disables blocking. */
  readonly failures_max: number;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/**
 * Blocks a store after consecutive failures, so that new items go to other stores, provided that the topic allows that
 * (`producer_retry_switch_store`). A blocked store is probed with one attempt at a time, with exponential backoff, and
 * unblocked when a probe succeeds.
 */
export class CircuitBreaker {
  readonly #options: CircuitBreakerOptions;
  readonly #now_ms: () => number;
  readonly #failing = new Map<number, FailingStore>();

  constructor(options: CircuitBreakerOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** Whether any store has failed since its last success. */
  get has_failures(): boolean {
    return this.#failing.size > 0;
  }

  /** Whether items should avoid this store at the moment. */
  isBlocked(store_id: number): boolean {
    const failing = this.#failing.get(store_id);
    return failing !== undefined && failing.probe_at_ms > this.#now_ms();
  }

  /**
   * Records the start of an attempt. For a blocked store this attempt is the probe, so the block is extended to keep
   * other items away until the probe ends.
   */
  recordAttempt(store_id: number): void {
    const failing = this.#failing.get(store_id);
    if (failing !== undefined && failing.probe_at_ms > 0) this.#block(failing);
  }

  recordSuccess(store_id: number): void {
    const failing = this.#failing.get(store_id);
    if (failing === undefined) return;
    this.#failing.delete(store_id);
    const { topic_id } = this.#options;
    if (failing.probe_at_ms > 0) producer_events.unblock.publish({ topic_id, store_id });
  }

  recordFailure(store_id: number, error: EnqueueError): void {
    const { topic_id, failures_max, random } = this.#options;
    // A call that timed out before it was sent is no evidence against the store.
    const is_store_fault = STORE_FAULTS.has(error.code) || (error.code === 'RPC_TIMEOUT' && error.outcome_unknown);
    if (failures_max === 0 || !is_store_fault) return;
    const failing = this.#failing.get(store_id) ?? {
      failures: 0,
      backoff: new Backoff(PROBE_BACKOFF, random),
      probe_at_ms: 0,
    };
    this.#failing.set(store_id, failing);
    failing.failures += 1;
    if (failing.failures < failures_max || failing.probe_at_ms > 0) return;
    this.#block(failing);
    producer_events.block.publish({ topic_id, store_id, failures: failing.failures, ret: error.ret });
  }

  #block(failing: FailingStore): void {
    failing.probe_at_ms = this.#now_ms() + failing.backoff.next();
  }
}

/**
 * Stores that failed several times in a row: while retries may switch stores, new items go to others. From time to time one try goes
 * to a blocked store, after waits that double; when that succeeds the store is back.
 */
import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import type { EnqueueError } from '../../store_client/enqueue_error.js';
import { producer_events } from '../events.js';

/** Waits between two tries. */
const PROBE_BACKOFF: BackoffLimits = { first_ms: 500, longest_ms: 30_000 };
/** What says that a store, not the request, is in trouble. */
const TROUBLE: ReadonlySet<string> = new Set([
  'RPC_CONNECT',
  'RPC_IO',
  'NO_MASTER',
  'NOT_MASTER',
  'PROPOSE_TIMEOUT',
  'PROPOSE_FAST_REJECT',
]);

interface Failing {
  failures: number;
  readonly backoff: Backoff;
  /** When the next try may go there; 0: not blocked. */
  probe_at_ms: number;
}

export interface StoreBlocksOptions {
  readonly topic_id: number;
  /** Failures in a row that block a store; 0: none does. */
  readonly failures_max: number;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
  readonly random?: () => number;
}

/** See the head of this file. Stores by their id. */
export class StoreBlocks {
  readonly #options: StoreBlocksOptions;
  readonly #now_ms: () => number;
  readonly #failing = new Map<number, Failing>();

  constructor(options: StoreBlocksOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** Whether any store failed lately. */
  get any(): boolean {
    return this.#failing.size > 0;
  }

  /** Whether items should go elsewhere now. */
  isBlocked(store_id: number): boolean {
    const failing = this.#failing.get(store_id);
    return failing !== undefined && failing.probe_at_ms > this.#now_ms();
  }

  /** Something is about to be sent there: until it is known how that went, nothing else is. */
  trying(store_id: number): void {
    const failing = this.#failing.get(store_id);
    if (failing !== undefined && failing.probe_at_ms > 0) this.#block(failing);
  }

  succeeded(store_id: number): void {
    const failing = this.#failing.get(store_id);
    if (failing === undefined) return;
    this.#failing.delete(store_id);
    const { topic_id } = this.#options;
    if (failing.probe_at_ms > 0) producer_events.unblock.publish({ topic_id, store_id });
  }

  failed(store_id: number, error: EnqueueError): void {
    const { topic_id, failures_max, random } = this.#options;
    // A call whose own time is over says nothing of the store, unless it waited for an answer.
    const is_trouble = TROUBLE.has(error.code) || (error.code === 'RPC_TIMEOUT' && error.outcome_unknown);
    if (failures_max === 0 || !is_trouble) return;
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

  #block(failing: Failing): void {
    failing.probe_at_ms = this.#now_ms() + failing.backoff.next();
  }
}

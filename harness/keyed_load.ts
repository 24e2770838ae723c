import { setTimeout as delay } from 'node:timers/promises';
import type { Producer } from '../src/ts/producer/producer.js';
import { EnqueueError } from '../src/ts/store_client/enqueue_error.js';
import { DeliveryLedger } from './delivery_ledger.js';

/** The delay before a failed enqueue is retried. */
const RETRY_AFTER_MS = 50;

const TOPIC_ID = 1000;
const PUB_ID = 1;
const ECHO_HANDLE_ID = 2;

/** Options of a `KeyedLoad`. */
export interface KeyedLoadOptions {
  readonly producer: Producer;
  /** Records each acknowledged item, for comparison with the items that consumers receive. */
  readonly ledger: DeliveryLedger;
  /** The number of keys. Each key has one item in flight at a time. */
  readonly keys: number;
  /** The pause between two items of one key; 0 for none. */
  readonly pause_ms: number;
}

/** The counters of a `KeyedLoad`. */
export interface LoadReport {
  readonly acknowledged: number;
  /** Failed attempts. Each item is retried until it is acknowledged. */
  readonly failed_tries: number;
  /** The error of the last failed attempt; empty if none failed. */
  readonly last_failure: string;
  /** The longest time without any acknowledgement. */
  readonly longest_gap_ms: number;
}

/** Enqueues items for several keys concurrently, and the items of each key strictly in sequence. */
export class KeyedLoad {
  readonly #options: KeyedLoadOptions;
  #acknowledged = 0;
  #failed_tries = 0;
  #last_failure = '';
  #longest_gap_ms = 0;
  #last_at_ms = performance.now();

  constructor(options: KeyedLoadOptions) {
    this.#options = options;
  }

  /** Enqueues `items` more items. If `signal` fires, resolves as soon as the items in flight are acknowledged. */
  async run(items: number, signal?: AbortSignal): Promise<void> {
    let left = items;
    const take = (): boolean => {
      if (left === 0 || signal?.aborted === true) return false;
      left -= 1;
      return true;
    };
    this.#last_at_ms = performance.now();
    const keys = Array.from({ length: this.#options.keys }, (_, index) => index + 1);
    await Promise.all(keys.map((key) => this.#runKey(key, take)));
  }

  report(): LoadReport {
    return {
      acknowledged: this.#acknowledged,
      failed_tries: this.#failed_tries,
      last_failure: this.#last_failure,
      longest_gap_ms: this.#longest_gap_ms,
    };
  }

  async #runKey(key: number, take: () => boolean): Promise<void> {
    const { ledger, pause_ms } = this.#options;
    while (take()) {
      await this.#enqueue(key, DeliveryLedger.payload(key, ledger.acknowledged(key) + 1));
      ledger.acknowledge(key);
      this.#acknowledged += 1;
      const now_ms = performance.now();
      this.#longest_gap_ms = Math.max(this.#longest_gap_ms, now_ms - this.#last_at_ms);
      this.#last_at_ms = now_ms;
      if (pause_ms > 0) await delay(pause_ms);
    }
  }

  /** Enqueues at least once: also retries an item whose outcome is unknown. */
  async #enqueue(key: number, text: string): Promise<void> {
    const item = {
      topic_id: TOPIC_ID,
      pub_id: PUB_ID,
      handle_id: ECHO_HANDLE_ID,
      uin: BigInt(key),
      buffer: Buffer.from(text),
    };
    for (;;) {
      try {
        await this.#options.producer.enqueue(item);
        return;
      } catch (error) {
        if (!(error instanceof EnqueueError) || !(error.retryable || error.outcome_unknown)) throw error;
        this.#failed_tries += 1;
        this.#last_failure = `${error.code} (${error.ret}): ${error.message}`;
        await delay(RETRY_AFTER_MS);
      }
    }
  }
}

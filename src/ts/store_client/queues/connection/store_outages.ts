/**
 * Notices that a store is down. A request for a queue in several stores can then report that store's part as failed at
 * once. If it waited instead, it would hold up the messages for the other stores, which share requests with it.
 */
import { type Environment, sleep } from '../../../common/time/environment.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { STORE_DOWN_AFTER_MS } from '../../../protocol/store_list.js';

const PROBE_PAUSE_MS = 100;

/** The failure of a call that was not retried, because its store is down. */
export class StoreDownError extends QueueError {
  readonly store_id: number;

  constructor(store_id: number, outcome_unknown: boolean) {
    const detail = `store ${store_id} is down, so its partitions cannot be used: see "phxqueue cluster status"`;
    super('unavailable', detail, outcome_unknown);
    this.store_id = store_id;
  }
}

/** Tracks the stores whose calls fail, and probes each of them until it answers again. */
export class StoreOutages {
  readonly #environment: Environment;
  readonly #hasEnded: (store_id: number) => Promise<boolean>;
  /** When each outage began, by the monotonic clock. */
  readonly #outages = new Map<number, { readonly since_ms: number }>();

  /** `hasEnded` makes one probe. It resolves to true if the store answers or no longer matters, and never rejects. */
  constructor(environment: Environment, hasEnded: (store_id: number) => Promise<boolean>) {
    this.#environment = environment;
    this.#hasEnded = hasEnded;
  }

  /** Whether a store has answered no call and no probe for longer than a failover takes. */
  isDown(store_id: number): boolean {
    const outage = this.#outages.get(store_id);
    return outage !== undefined && this.#environment.monotonic_ms() - outage.since_ms >= STORE_DOWN_AFTER_MS;
  }

  /** Records whether an attempt has found a store available. */
  note(store_id: number, is_available: boolean): void {
    if (is_available) this.#outages.delete(store_id);
    else if (!this.#outages.has(store_id)) void this.#probe(store_id);
  }

  async #probe(store_id: number): Promise<void> {
    const outage = { since_ms: this.#environment.monotonic_ms() };
    this.#outages.set(store_id, outage);
    while (this.#outages.get(store_id) === outage) {
      if (await this.#hasEnded(store_id)) this.#outages.delete(store_id);
      else await sleep(this.#environment, PROBE_PAUSE_MS);
    }
  }
}

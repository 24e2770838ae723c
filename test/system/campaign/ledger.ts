/** Compares what senders were told with what a consumer has handled, by the rules of docs/guarantees.md. */
import assert from 'node:assert/strict';
import type { Deliveries } from './deliveries.js';
import { eventually } from './workload.js';

/** One send, and what its sender knows about it. */
export interface Send {
  readonly token: string;
  /** The key, with its tenant if it has one. */
  readonly key: string;
  readonly outcome: 'stored' | 'refused' | 'unknown';
}

/** The sends to one queue. */
export class Ledger {
  readonly #sends = new Map<string, Send & { position: number }>();
  readonly #deliveries: Deliveries;
  readonly #consumers: readonly string[];
  readonly #orders_unknown: boolean;

  /** With `orders_unknown`, a send with an unknown outcome must keep its order too. That needs a single sender. */
  constructor(deliveries: Deliveries, consumers: readonly string[], { orders_unknown = false } = {}) {
    this.#orders_unknown = orders_unknown;
    this.#deliveries = deliveries;
    this.#consumers = consumers;
  }

  /** Adds sends in the order of their calls, and waits until every consumer has handled the stored ones. */
  async expect(sends: readonly Send[]): Promise<void> {
    for (const send of sends) this.#sends.set(send.token, { position: this.#sends.size, ...send });
    const stored = sends.filter(({ outcome }) => outcome === 'stored').map(({ token }) => token);
    for (const consumer of this.#consumers) {
      await eventually(`${consumer} has ${stored}`, () => {
        const handled = this.#deliveries.of(consumer);
        return stored.every((token) => handled.has(token));
      });
      this.#checkDeliveries(consumer);
    }
  }

  /** Checks all consumers at the end, given the number of messages that the queue has stored. */
  check(stored_count: number | undefined): void {
    for (const consumer of this.#consumers) {
      this.#checkDeliveries(consumer);
      const { size } = this.#deliveries.of(consumer);
      assert.equal(size, stored_count, `${consumer} got ${size} of ${stored_count} messages`);
    }
  }

  /** Order applies to first deliveries, because a handler that has outlived its lease may finish at any time. */
  #checkDeliveries(consumer: string): void {
    const last_positions = new Map<string, number>();
    for (const [token, ids] of this.#deliveries.of(consumer)) {
      const send = this.#sends.get(token);
      assert(send !== undefined && send.outcome !== 'refused', `${consumer} got ${token}, which was not stored`);
      assert.equal(new Set(ids).size, 1, `${consumer} got ${token} under the ids ${ids}`);
      if (send.outcome === 'unknown' && !this.#orders_unknown) continue;
      assert(send.position > (last_positions.get(send.key) ?? -1), `${consumer} got ${token} out of order`);
      last_positions.set(send.key, send.position);
    }
  }
}

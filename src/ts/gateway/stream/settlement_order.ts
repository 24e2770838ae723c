/**
 * Keeps the acks of one stream behind its earlier nacks, releases and extensions of the same queue. Those may wait for a
 * lookup, and an ack must not overtake the nack that withdraws its message.
 */
export class SettlementOrder {
  /** By queue: resolves once all such calls so far have left for their stores, or have failed. */
  readonly #pending = new Map<string, Promise<unknown>>();

  /** Whether no ack needs to wait. */
  get is_empty(): boolean {
    return this.#pending.size === 0;
  }

  /** Defers the later acks of a queue, until the returned function is called. */
  deferAcks(queue: string): () => void {
    let pass = (): void => undefined;
    const passed = new Promise<void>((resolve) => {
      pass = resolve;
    });
    const all = Promise.all([this.#pending.get(queue), passed]).then(() => {
      if (this.#pending.get(queue) === all) this.#pending.delete(queue);
    });
    this.#pending.set(queue, all);
    return pass;
  }

  /** What an ack that arrives now must await. It never rejects. */
  before(queue: string): Promise<unknown> | undefined {
    return this.#pending.get(queue);
  }
}

/** Divides the ready messages of some partitions among clients, in proportion to their idle workers. */
export class BurstShares {
  readonly #left: Map<number, number>;
  #workers_left: number;

  /** `workers` counts the idle workers of all clients. Rounding favours the earlier partitions and clients. */
  constructor(ready: Iterable<[queue_id: number, count: number]>, workers: number) {
    this.#left = new Map(ready);
    this.#workers_left = workers;
  }

  /** Returns the next client's share of each partition that it watches. */
  take(queue_ids: readonly number[], workers: number): number[] {
    if (workers === 0 || this.#left.size === 0) return [];
    const shares = new Map(queue_ids.map((queue_id) => [queue_id, 0]));
    let [seen, given] = [0, 0];
    for (const [queue_id, count] of this.#left) {
      if (!shares.has(queue_id)) continue;
      // Rounding each partition by itself would give all single messages to the first client.
      seen += count;
      const share = Math.ceil((seen * workers) / Math.max(workers, this.#workers_left)) - given;
      given += share;
      shares.set(queue_id, share);
      if (share < count) this.#left.set(queue_id, count - share);
      else this.#left.delete(queue_id);
    }
    // A client that watches none of these partitions has subscribed there, so its share must remain.
    if (given > 0) this.#workers_left -= workers;
    return queue_ids.map((queue_id) => shares.get(queue_id) ?? 0);
  }
}

/** Divides the limits of the deduplication state among queues, so that a busy queue evicts its own producers. */
import type { OpenSequences } from './open_sequences.js';

/** The state of one producer in one queue or partition. */
export interface ProducerState {
  readonly producer: string;
  readonly queue_id: number;
  seen_ms: number;
  settled_below: number;
  readonly open: OpenSequences;
  /** The queue whose quota this counts against. All partitions of a named queue have one quota. */
  owner: number;
  /** The numbers from `settled_below` up to this one were evicted, so each may or may not have been stored. */
  forgotten_below: number;
  /** An earlier state of this producer, last seen at or before this time, may have been evicted. */
  forgotten_ms: number;
}

/** The producers of one queue, or of all queues. Both sets are in the order in which the producers were last seen. */
class Quota {
  readonly producers = new Set<ProducerState>();
  /** The producers that have open sequence numbers. */
  readonly open_producers = new Set<ProducerState>();
  runs = 0;
  /** The latest time at which an evicted producer was seen, or 0. */
  forgotten_ms = 0;

  add(state: ProducerState): void {
    this.producers.add(state);
    if (state.open.size > 0) this.open_producers.add(state);
    this.runs += state.open.runs.length;
  }

  release(state: ProducerState): void {
    if (this.open_producers.delete(state)) this.runs -= state.open.runs.length;
  }
}

/** Counts what each queue uses, and chooses what to evict: idle producers first, then those of the largest user. */
export class SequenceQuotas {
  /** Its `forgotten_ms` covers the queues that have no quota any more. */
  readonly all = new Quota();
  readonly #by_owner = new Map<number, Quota>();

  /** The `forgotten_ms` of each quota, by ascending owner. */
  get forgotten(): [owner: number, forgotten_ms: number][] {
    const pairs = Array.from(this.#by_owner, ([owner, quota]): [number, number] => [owner, quota.forgotten_ms]);
    return pairs.sort(([one], [other]) => one - other);
  }

  /** The latest time at which a producer that a queue has lost can have been seen. */
  forgottenMs(owner: number): number {
    return (this.#by_owner.get(owner) ?? this.all).forgotten_ms;
  }

  /** Notes that a queue has lost a producer that was seen at this time. */
  noteForgotten(owner: number, seen_ms: number): void {
    const quota = this.#quotaOf(owner);
    quota.forgotten_ms = Math.max(quota.forgotten_ms, seen_ms);
  }

  /** Lowers every `forgotten_ms` that is later than a time to it. */
  lowerTimes(to_ms: number): void {
    for (const quota of [this.all, ...this.#by_owner.values()])
      quota.forgotten_ms = Math.min(quota.forgotten_ms, to_ms);
  }

  /** Adds a producer as the most recent one. Its open numbers must not change until `release` or `remove`. */
  add(state: ProducerState): void {
    this.all.add(state);
    this.#quotaOf(state.owner).add(state);
  }

  /** Stops counting the open numbers of a producer. */
  release(state: ProducerState): void {
    this.all.release(state);
    this.#by_owner.get(state.owner)?.release(state);
  }

  /** Removes a producer. Call `prune` afterwards, unless it is added again with the same owner. */
  remove(state: ProducerState): void {
    this.release(state);
    this.all.producers.delete(state);
    this.#by_owner.get(state.owner)?.producers.delete(state);
  }

  /** Deletes a quota that has no producers. */
  prune(owner: number): void {
    const quota = this.#by_owner.get(owner);
    if (quota === undefined || quota.producers.size > 0) return;
    this.all.forgotten_ms = Math.max(this.all.forgotten_ms, quota.forgotten_ms);
    this.#by_owner.delete(owner);
  }

  /** The member of a set that is evicted next. A producer is idle if it was last seen before `idle_ms`. */
  victim(set: 'producers' | 'open_producers', idle_ms: number): ProducerState | undefined {
    const [oldest] = this.all[set];
    if (oldest === undefined || oldest.seen_ms < idle_ms) return oldest;
    let largest = { owner: 0, size: 0, quota: this.all };
    for (const [owner, quota] of this.#by_owner) {
      const size = set === 'open_producers' ? quota.runs : quota.producers.size;
      // The order of the map differs between replicas, so the owner decides a tie.
      if (size > largest.size || (size === largest.size && owner < largest.owner)) largest = { owner, size, quota };
    }
    const [first] = largest.quota[set];
    return first;
  }

  #quotaOf(owner: number): Quota {
    let quota = this.#by_owner.get(owner);
    if (quota === undefined) {
      quota = new Quota();
      quota.forgotten_ms = this.all.forgotten_ms;
      this.#by_owner.set(owner, quota);
    }
    return quota;
  }
}

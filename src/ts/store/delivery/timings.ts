import { workflowsOf } from '../features/workflows/state/slot.js';
import { NumberMap } from '../queue/collections/number_map.js';
import type { LeaseGrant } from '../queue/grant.js';
import type { LeaseGroup } from '../queue/lease_group.js';

/** The upper bounds of the buckets, apart from the last bucket, which has none. */
export const BUCKETS_MS: readonly number[] = [5, 25, 100, 500, 2_000, 10_000, 60_000, 300_000, 1_800_000, 10_800_000];

/** The starts of ended retries are dropped once their number exceeds twice the messages in flight plus this. */
const SPARE_STARTS = 64;

/** A histogram of durations. */
export class Durations {
  /** The number of durations in each bucket. They are not cumulative. */
  readonly counts = new Array<number>(BUCKETS_MS.length + 1).fill(0);
  sum_ms = 0;

  add(duration_ms: number): void {
    let bucket = 0;
    while (bucket < BUCKETS_MS.length && duration_ms > (BUCKETS_MS[bucket] ?? 0)) bucket += 1;
    this.counts[bucket] = (this.counts[bucket] ?? 0) + 1;
    this.sum_ms += duration_ms;
  }
}

/** How long the messages of one group have waited and run, in the partitions of which this replica was the master. */
export class GroupDurations {
  /** From becoming ready to the first attempt. */
  readonly waiting = new Durations();
  /** From the start of an attempt to its ack or nack. */
  readonly running = new Durations();
}

/** Measures the attempts of one group in one partition. */
export class Timings {
  readonly #durations: GroupDurations;
  readonly #group: LeaseGroup;
  /** When each later attempt began, by lease number. The replicated state has only the start of the first. */
  #retry_starts = new NumberMap();
  /** The highest lease that has been counted. A repeated request returns leases again. */
  #last_lease = 0;

  constructor(group: LeaseGroup, durations: GroupDurations) {
    this.#durations = durations;
    this.#group = group;
  }

  /** Counts the leases of one command. */
  granted(grants: readonly LeaseGrant[], wall_ms: number): void {
    const { unsettled } = this.#group;
    if (this.#retry_starts.size > 2 * unsettled.in_flight.size + SPARE_STARTS) this.#prune();
    for (const { id, lease, attempt, first_received_at_ms } of grants) {
      if (lease <= this.#last_lease) continue;
      this.#last_lease = lease;
      if (attempt > 1 || this.#hasRunBefore(id)) this.#retry_starts.set(lease, wall_ms);
      else this.#durations.waiting.add(first_received_at_ms - (unsettled.get(id)?.ready_ms ?? first_received_at_ms));
    }
  }

  /** Call it before an ack or a nack is proposed. Call the result with the command's answer for each lease. */
  settling(ids: readonly number[], leases: readonly number[], wall_ms: number): (applied: readonly boolean[]) => void {
    const starts = ids.map((id, at) => {
      const delivery = this.#group.unsettled.get(id);
      const lease = leases[at] ?? 0;
      if (delivery?.lease !== lease) return 0;
      const { first_received_ms } = delivery;
      // A wake moves `ready_ms` past the first delivery.
      const is_first = delivery.attempts <= 1 && delivery.ready_ms <= first_received_ms;
      return this.#retry_starts.get(lease) || (is_first ? first_received_ms : 0);
    });
    return (applied) => {
      for (let at = 0; at < starts.length; at += 1) {
        const start_ms = starts[at] ?? 0;
        if (start_ms > 0 && applied[at] === true) this.#durations.running.add(Math.max(0, wall_ms - start_ms));
      }
    };
  }

  /** Steps and waits reset the attempts of a workflow, so its later runs are first attempts too. */
  #hasRunBefore(id: number): boolean {
    const journals = workflowsOf(this.#group)?.journals;
    const journal = journals?.get(this.#group, id);
    return journal !== undefined && (journal.entries > 0 || journals?.sections.generation.get(journal) !== undefined);
  }

  #prune(): void {
    const kept = new NumberMap();
    for (const { lease } of this.#group.unsettled.in_flight.values()) kept.set(lease, this.#retry_starts.get(lease));
    this.#retry_starts = kept;
  }
}

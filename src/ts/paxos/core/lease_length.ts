/**
 * The length of the leader's lease. It starts at `lease_ms`, and grows up to `lease_max_ms` when the process stalls or
 * renewals arrive late. It shrinks again once no such delay has occurred for `lease_calm_ms`. A grant is one voter's
 * promise to elect no other leader for the requested length.
 */
import type { CoreOptions } from './types.js';

/**
 * The lease is at least this many times as long as recent delays: the worst delay is far longer than a typical delay.
 */
const LEASE_PER_DELAY = 8;
/** While a stall is expected, the lease is at least this many times `lease_ms`. */
const EXPECTED_STALL_FACTOR = 4;
/** Maximum relative difference between the rates of two clocks. */
const DRIFT_MAX = 0.1;
/**
 * Number of length changes that a leader remembers. Grants for older heartbeats are assumed to have the shortest
 * length.
 */
const CHANGES_MAX = 8;

type LeaseOptions = Pick<CoreOptions, 'lease_ms' | 'lease_max_ms' | 'lease_calm_ms' | 'lease_margin_ms'>;

/**
 * Chooses the lease that a replica asks for when it leads, between `lease_ms` and `lease_max_ms`, from the delays that
 * it has observed. The choice affects only availability: any length is safe.
 */
export class AdaptiveLease {
  readonly #options: LeaseOptions;
  /**
   * Maps each lease length that a recent delay called for to the time until which that length stays in use. The lengths
   * are `lease_ms` times a power of two, or `lease_max_ms`.
   */
  readonly #needed_until_ms = new Map<number, number>();
  #last_delay_ended_ms = Number.NEGATIVE_INFINITY;

  constructor(options: LeaseOptions) {
    this.#options = options;
  }

  /** Whether a delay is long enough to put the shortest lease at risk. */
  isSignificant(delay_ms: number): boolean {
    return delay_ms >= this.#options.lease_ms / 2;
  }

  /** Records a delay that ended at `now_ms`: a stall of this process, or a late renewal of its lease. */
  observe(now_ms: number, delay_ms: number): void {
    const { lease_ms, lease_max_ms, lease_calm_ms } = this.#options;
    if (lease_max_ms <= lease_ms || !this.isSignificant(delay_ms)) return;
    const gap_ms = now_ms - delay_ms - this.#last_delay_ended_ms;
    this.#last_delay_ended_ms = now_ms;
    // A longer lease slows failover down, so the lease first grows only on a second delay within `lease_calm_ms`.
    // Overlapping delays (a negative gap) are one pause that was observed twice.
    const isRepeated = gap_ms >= 0 && gap_ms <= lease_calm_ms;
    if (!isRepeated && this.lengthAt(now_ms) === lease_ms) return;
    const doublings = Math.ceil(Math.log2((LEASE_PER_DELAY * delay_ms) / lease_ms));
    this.#needed_until_ms.set(Math.min(lease_max_ms, lease_ms * 2 ** doublings), now_ms + lease_calm_ms);
  }

  /** Lengthens the lease ahead of a stall. After the first long stall, it would be too late. */
  expectStall(now_ms: number): void {
    const { lease_ms, lease_max_ms, lease_calm_ms } = this.#options;
    this.#needed_until_ms.set(Math.min(lease_max_ms, EXPECTED_STALL_FACTOR * lease_ms), now_ms + lease_calm_ms);
  }

  /** The length to request at `now_ms`. */
  lengthAt(now_ms: number): number {
    let length_ms = this.#options.lease_ms;
    if (this.#needed_until_ms.size === 0) return length_ms;
    for (const [needed_ms, until_ms] of this.#needed_until_ms) {
      if (until_ms <= now_ms) this.#needed_until_ms.delete(needed_ms);
      else length_ms = Math.max(length_ms, needed_ms);
    }
    return length_ms;
  }
}

/**
 * The lease lengths that a leader has requested under one ballot. The leader has to remember them, because a reply
 * identifies its heartbeat only by the send time.
 */
export class RequestedLengths {
  readonly #shortest_ms: number;
  readonly #changes: { readonly since_ms: number; readonly lease_ms: number }[] = [];
  #last_sent_at_ms = Number.NEGATIVE_INFINITY;

  constructor(shortest_ms: number) {
    this.#shortest_ms = shortest_ms;
  }

  /**
   * Records a heartbeat and returns the length to request. That is `wanted_ms`, unless a heartbeat with the same
   * timestamp has already requested another length.
   */
  request(now_ms: number, wanted_ms: number): number {
    if (now_ms > this.#last_sent_at_ms && wanted_ms !== this.at(now_ms)) {
      this.#changes.push({ since_ms: now_ms, lease_ms: wanted_ms });
      if (this.#changes.length > CHANGES_MAX) this.#changes.shift();
    }
    this.#last_sent_at_ms = now_ms;
    return this.at(now_ms);
  }

  /** The length that the heartbeat sent at `sent_at_ms` asked for, or a shorter one. */
  at(sent_at_ms: number): number {
    let lease_ms = this.#shortest_ms;
    for (const change of this.#changes) if (change.since_ms <= sent_at_ms) lease_ms = change.lease_ms;
    return lease_ms;
  }
}

/**
 * How long a leader may rely on a grant of `granted_ms`. The leader must stop before the follower's grant ends, even if
 * their clocks run at different rates. The fixed `lease_margin_ms`, which the leader subtracts and the follower adds,
 * covers the drift during a lease of `lease_ms`. A longer lease can drift further, so the leader also subtracts
 * DRIFT_MAX of the extra length.
 */
export function usableMs({ lease_ms, lease_margin_ms }: LeaseOptions, granted_ms: number): number {
  return granted_ms - lease_margin_ms - DRIFT_MAX * Math.max(0, granted_ms - lease_ms);
}

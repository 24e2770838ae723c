import type { Logger } from '../../common/diagnostics/logger.js';
import type { PaxosNode } from '../../paxos/node.js';

/** A lease should last at least this many round trips. */
const ROUND_TRIPS_PER_LEASE = 10;
/**
 * The round trip to a peer is taken as the shortest of this many samples, so that a busy peer is not mistaken for a
 * distant one.
 */
const SAMPLES = 10;
const PROBLEM = 'lease is too short for the round trip to a peer, so small delays change the master';

/** Options of `DistanceWatch`. */
export interface DistanceWatchOptions {
  readonly node: Pick<PaxosNode, 'round_trips'>;
  readonly lease_ms: number;
  /** The configuration key that sets the lease, or null if the operator cannot set it. */
  readonly lease_key: string | null;
  readonly logger: Logger;
}

/**
 * Warns when the round trip to a peer is too long for the lease. It does not raise the lease itself, because all
 * timeouts derive from the configured lease and all replicas must configure the same one. Call `poll` periodically.
 */
export class DistanceWatch {
  readonly #options: DistanceWatchOptions;
  /** By replica number: the latest round-trip times in milliseconds. */
  readonly #samples = new Map<number, number[]>();
  readonly #warned = new Set<number>();

  constructor(options: DistanceWatchOptions) {
    this.#options = options;
  }

  poll(): void {
    const { node, lease_ms, lease_key, logger } = this.#options;
    for (const [replica, took_ms] of node.round_trips) {
      const samples = this.#samples.get(replica) ?? [];
      this.#samples.set(replica, samples);
      samples.push(took_ms);
      if (samples.length <= SAMPLES) continue;
      samples.shift();
      const round_trip_ms = Math.ceil(Math.min(...samples));
      const recommended_ms = ROUND_TRIPS_PER_LEASE * round_trip_ms;
      if (recommended_ms <= lease_ms) {
        this.#warned.delete(replica);
      } else if (!this.#warned.has(replica)) {
        this.#warned.add(replica);
        const fields = { replica, round_trip_ms, lease_ms };
        if (lease_key === null) {
          const round_trip_ms_max = lease_ms / ROUND_TRIPS_PER_LEASE;
          logger.warn({ ...fields, round_trip_ms_max }, `${PROBLEM}; place the nodes of a store closer to each other`);
        } else logger.warn({ ...fields, key: lease_key, recommended_ms }, `${PROBLEM}; raise it on all replicas`);
      }
    }
  }
}

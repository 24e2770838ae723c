/**
 * Warns where replicas are too far apart for the lease that is configured. All timeouts follow from the lease, which all replicas have
 * to agree on, so none of them sets it by what it measures.
 */
import type { PaxosNode } from '../../paxos/node.js';

/** A lease should be so many round trips long. */
const ROUND_TRIPS_PER_LEASE = 10;
/** Of so many looks the quickest answer counts: a busy machine is not far away. */
const LOOKS = 10;

export interface DistanceWatchParts {
  readonly node: Pick<PaxosNode, 'round_trips'>;
  readonly lease_ms: number;
  /** The key of the configuration that sets the lease. */
  readonly lease_key: string;
  readonly warn: (line: string) => void;
}

/** See the head of this file. Who owns it calls `look` from time to time. */
export class DistanceWatch {
  readonly #parts: DistanceWatchParts;
  /** By place: the last answers, in milliseconds. */
  readonly #took = new Map<number, number[]>();
  readonly #warned = new Set<number>();

  constructor(parts: DistanceWatchParts) {
    this.#parts = parts;
  }

  look(): void {
    const { node, lease_ms, lease_key, warn } = this.#parts;
    for (const [place, took_ms] of node.round_trips) {
      const took = this.#took.get(place) ?? [];
      this.#took.set(place, took);
      took.push(took_ms);
      if (took.length <= LOOKS) continue;
      took.shift();
      const round_trip_ms = Math.ceil(Math.min(...took));
      const wanted_ms = ROUND_TRIPS_PER_LEASE * round_trip_ms;
      if (wanted_ms <= lease_ms) {
        this.#warned.delete(place);
      } else if (!this.#warned.has(place)) {
        this.#warned.add(place);
        warn(
          `replica ${place} is ${round_trip_ms} ms away, there and back, and a lease lasts ${lease_ms} ms: masters change at the ` +
            `least delay; set ${lease_key} to ${wanted_ms} or more, on all replicas`,
        );
      }
    }
  }
}

import { Counter } from 'prom-client';
import type { ReplicaMetrics } from '../replica/metrics.js';
import type { LockTable } from './lock_table.js';

/** The metrics that a lock server adds to `ReplicaMetrics`. */
export class LockMetrics {
  readonly #metrics: ReplicaMetrics;
  readonly #purged: Counter;

  constructor(metrics: ReplicaMetrics) {
    this.#metrics = metrics;
    this.#purged = new Counter({
      name: 'phxqueue_lock_purged_total',
      help: 'Keys that were deleted from memory after their lease had expired',
      registers: [metrics.registry],
    });
  }

  purged(records: number): void {
    this.#purged.inc(records);
  }

  /** Registers the gauges that describe each Paxos group's key-value table. */
  observe(groups: number, tableOf: (group: number) => LockTable): void {
    for (const [name, help, read] of [
      ['phxqueue_lock_keys', 'Locks and values in memory, including expired ones that are not yet deleted', 'size'],
      ['phxqueue_lock_leases', 'Locks and values in memory that have an expiry time', 'leases'],
      ['phxqueue_lock_state_bytes', 'Bytes that the keys and values would take in a checkpoint', 'bytes'],
      ['phxqueue_lock_version', 'Version number that the Paxos group gave to its newest write', 'counter'],
      ['phxqueue_lock_time_ms', 'Time on the replicated clock by which leases expire', 'time_ms'],
    ] as const) {
      this.#metrics.gauge(name, help, ['group'], (set) => {
        for (let group = 0; group < groups; group += 1) set(tableOf(group)[read], String(group));
      });
    }
  }
}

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
      help: 'Expired records that were purged from memory',
      registers: [metrics.registry],
    });
  }

  purged(records: number): void {
    this.#purged.inc(records);
  }

  /** Registers the gauges that describe each Paxos group's key-value table. */
  observe(groups: number, tableOf: (group: number) => LockTable): void {
    for (const [name, help, read] of [
      ['phxqueue_lock_keys', 'Keys in memory, including expired ones that are not yet purged', 'size'],
      ['phxqueue_lock_leases', 'Keys in memory that have a finite lease', 'leases'],
      ['phxqueue_lock_state_bytes', 'Bytes of the keys and values in a checkpoint', 'bytes'],
      ['phxqueue_lock_version', 'Version of the newest write', 'counter'],
      ['phxqueue_lock_time_ms', 'Replicated time of the Paxos group', 'time_ms'],
    ] as const) {
      this.#metrics.gauge(name, help, ['group'], (set) => {
        for (let group = 0; group < groups; group += 1) set(tableOf(group)[read], String(group));
      });
    }
  }
}

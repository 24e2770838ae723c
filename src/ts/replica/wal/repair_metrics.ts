/**
 * The metrics of repairs to a replica's write-ahead log, and of the scrubber, which reads that log in the background to
 * find damage.
 */
import { assert } from '../../errors.js';
import type { PaxosNode } from '../../paxos/node.js';
import type { LogRepair } from '../../wal/repair/log_repair.js';
import type { ReplicaMetrics } from '../metrics.js';

/** Registers the metrics of scrubbing and repair. */
export function observeRepair(metrics: ReplicaMetrics, repair: LogRepair, { background_repair }: PaxosNode): void {
  assert(background_repair !== null, "a server's Paxos node must have background repair");
  metrics.counter(
    'phxqueue_log_repairs_total',
    'Repairs of damage in the log, by the source of the correct bytes: checksum, page_cache, memory or peer',
    ['source'],
    (set) => {
      for (const [source, count] of Object.entries(repair.repairs)) set(count, source);
    },
  );
  metrics.counter(
    'phxqueue_log_scrub_passes_total',
    'Completed passes of the scrubber, which reads the log in the background to find damage',
    [],
    (set) => set(background_repair.stats.passes),
  );
  metrics.counter(
    'phxqueue_log_scrub_bytes_total',
    'Bytes of the log that were read in the background to find damage',
    [],
    (set) => set(background_repair.stats.read_bytes),
  );
  metrics.gauge(
    'phxqueue_log_unrepaired_damage',
    'Damaged regions of the log that were found but are not repaired yet',
    [],
    (set) => set(background_repair.stats.unrepaired),
  );
}

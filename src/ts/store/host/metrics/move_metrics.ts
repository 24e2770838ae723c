/** The metrics of moves. Only the catalog's master reports values above 0. */

import type { ReplicaMetrics } from '../../../replica/metrics.js';
import type { MoveDriver } from '../../cluster/moves/master/driver.js';

/** Registers the metrics. */
export function observeMoves(metrics: ReplicaMetrics, driver: MoveDriver): void {
  metrics.gauge('phxqueue_moves', "Unfinished moves of partitions, on the catalog's master.", [], (set) =>
    set(driver.reports().length),
  );
  metrics.gauge('phxqueue_moves_remaining_bytes', 'Bytes that those moves have yet to copy.', [], (set) =>
    set(driver.reports().reduce((sum, { copied_bytes, total_bytes }) => sum + total_bytes - copied_bytes, 0)),
  );
  metrics.gauge(
    'phxqueue_moves_stalled_seconds',
    'Longest time for which a running move has not advanced.',
    [],
    (set) => set(driver.stalled_ms / 1_000),
  );
}

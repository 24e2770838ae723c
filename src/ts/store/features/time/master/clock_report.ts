/** Reports the clock of a replica and the times of its Paxos groups, in `/status` and as metrics. */
import type { TimeSource } from '../../../../paxos/clocks/agreed_clock.js';
import type { ReplicaMetrics } from '../../../../replica/metrics.js';
import type { QueueContext } from '../../../host/context.js';

/** The section `clock` of `/status`. */
export interface ClockReport {
  readonly source: TimeSource;
  /** How far the local clock is ahead of the store's time. */
  readonly offset_ms: number;
  /** For each Paxos group, how far its time is ahead of the store's. It is 0 unless this replica is the master. */
  readonly groups_ahead_ms: readonly number[];
}

/** Compares the local clock and the Paxos groups' times with the store's time. */
export function clockReport(context: QueueContext): ClockReport {
  const { log, environment } = context.options;
  const source = log.clock?.source ?? 'own';
  const now_ms = environment.wall_ms();
  const aheadMs = (paxos_group: number): number =>
    context.leads(paxos_group) ? Math.max(0, context.now(paxos_group).wall_ms - environment.wall_ms()) : 0;
  return {
    source,
    offset_ms: source === 'own' ? 0 : Date.now() - now_ms,
    groups_ahead_ms: Array.from({ length: log.groups }, (_, paxos_group) => aheadMs(paxos_group)),
  };
}

/** Registers the metrics. */
export function observeClock(metrics: ReplicaMetrics, context: QueueContext): void {
  metrics.gauge(
    'phxqueue_clock_offset_seconds',
    "How far the node's clock is ahead of the time that its store uses. It is 0 while the node uses its own clock.",
    [],
    (set) => set(clockReport(context).offset_ms / 1_000),
  );
  metrics.gauge('phxqueue_clock_agreed', '1 while the clocks of a majority of the voters agree.', [], (set) =>
    set(Number(clockReport(context).source !== 'none')),
  );
  metrics.gauge(
    'phxqueue_time_ahead_seconds',
    "How far the time of a Paxos group that the node leads is ahead of the store's, at most.",
    [],
    (set) => set(Math.max(...clockReport(context).groups_ahead_ms) / 1_000),
  );
}

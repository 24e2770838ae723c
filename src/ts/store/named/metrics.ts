/** The Prometheus metrics of named queues. Every replica of a store reports the sums over that store's partitions. */
import type { ReplicaMetrics } from '../../replica/metrics.js';
import { type PartitionCounts, partitionStats } from './master/methods/stats.js';
import type { Account } from './memory/accounts.js';
import type { MemoryBudget } from './memory/memory_budget.js';
import type { NamedQueues } from './named_queues.js';
import type { Partition } from './replicated/leases/partition.js';
import type { Workflows } from './replicated/workflows/state.js';
import { observeTimings } from './timing_metrics.js';

type Kind = 'gauge' | 'counter';
type QueueField = Exclude<keyof PartitionCounts, 'groups'>;

/** One partition's share of a series. */
interface Sample {
  /** The values of the labels. Names cannot contain a space, so a space separates them. */
  readonly series: string;
  /** Tells a queue or a group from an earlier one of the same name. */
  readonly owner: string;
  value: number;
}

const QUEUE_METRICS: readonly (readonly [Kind, string, QueueField, string])[] = [
  ['counter', 'sent_total', 'sent', 'Messages stored in a named queue, without duplicates'],
  ['gauge', 'unconsumed_bytes', 'bytes', 'Size of the messages that count against the max_bytes of a named queue'],
  [
    'counter',
    'expired_without_group_total',
    'expired',
    'Messages that outlived retention_ms in a queue without groups',
  ],
  ['gauge', 'history_bytes', 'history_bytes', 'Size of the history of a named queue, with its errors and results'],
  ['gauge', 'waiting_sends', 'waiting_sends', 'Messages that wait in a named queue to be moved to their target queues'],
  [
    'gauge',
    'oldest_waiting_send_age_seconds',
    'oldest_waiting_send_age_ms',
    'Time since the oldest waiting send began to wait',
  ],
];

const GROUP_METRICS: readonly (readonly [Kind, string, keyof PartitionCounts['groups'][number], string])[] = [
  ['gauge', 'ready', 'ready', 'Messages that wait for a worker of a lease group, or for an earlier one of their key'],
  ['gauge', 'in_flight', 'in_flight', 'Messages that the workers of a lease group hold'],
  ['gauge', 'delayed', 'delayed', 'Messages that wait for their delivery time or for a retry'],
  ['gauge', 'dead', 'dead', 'Dead letters of a lease group'],
  ['gauge', 'oldest_ready_age_seconds', 'oldest_ready_age_ms', 'Time since the oldest ready message became ready'],
  ['counter', 'received_total', 'received', 'Leases granted to a lease group'],
  ['counter', 'acknowledged_total', 'acknowledged', 'Messages that a lease group acknowledged'],
  [
    'counter',
    'failed_attempts_total',
    'failed',
    'Attempts of a lease group that were rejected or whose leases expired',
  ],
  ['counter', 'dead_lettered_total', 'dead_lettered', 'Messages of a lease group that became dead letters'],
  ['counter', 'expired_total', 'expired', 'Messages that outlived retention_ms before a lease group settled them'],
  [
    'counter',
    'discarded_total',
    'discarded',
    'Messages of a lease group that were purged, cancelled, aborted or replaced',
  ],
];

const SCHEDULE_METRICS: readonly (readonly [Kind, string, 'count' | 'sent_runs' | 'missed_runs', string])[] = [
  ['gauge', 'schedules', 'count', 'Schedules of a named queue, including paused ones'],
  ['counter', 'schedule_runs_total', 'sent_runs', 'Runs of schedules that sent their message'],
  [
    'counter',
    'schedule_missed_runs_total',
    'missed_runs',
    'Runs of schedules that an outage, an overlap or a full queue cost',
  ],
];

const WORKFLOW_METRICS: readonly (readonly [Kind, string, (workflows: Workflows) => number, string])[] = [
  ['counter', 'steps_total', (each) => each.step_count, 'Steps that the workflows of a named queue have recorded'],
  ['gauge', 'unfinished_children', (each) => each.spawned.unfinished_count, 'Spawned children without an outcome'],
  ['counter', 'failed_children_total', (each) => each.failed_child_count, 'Spawned children that ended without an ack'],
];

/** Registers the metrics. */
export function observeNamedQueues(metrics: ReplicaMetrics, { context, status, watches }: NamedQueues): void {
  const paxos_groups = Array.from({ length: context.options.log.groups }, (_, paxos_group) => paxos_group);
  let snapshot: (readonly [Partition, PartitionCounts])[] | null = null;
  // A scrape reads all metrics in one synchronous step, so the counts are computed once for all of them.
  const allStats = (): (readonly [Partition, PartitionCounts])[] => {
    if (snapshot !== null) return snapshot;
    queueMicrotask(() => {
      snapshot = null;
    });
    snapshot = paxos_groups.flatMap((paxos_group) => {
      const { wall_ms } = context.now(paxos_group);
      return Array.from(context.state(paxos_group).values(), (each) => [each, partitionStats(each, wall_ms)] as const);
    });
    return snapshot;
  };
  const register = (kind: Kind, name: string, help: string, labels: string[], read: () => Iterable<Sample>): void => {
    let previous = new Map<string, Sample>();
    metrics[kind === 'counter' ? 'replicatedCounter' : 'gauge'](name, help, labels, (set) => {
      const totals = combine(read(), name.endsWith('_seconds') ? Math.max : (a, b) => a + b);
      for (const [series, total] of totals) {
        // A queue or a group is deleted one partition at a time, and the sum over the rest would look like a reset.
        const before = previous.get(series);
        if (kind === 'counter' && before?.owner === total.owner) total.value = Math.max(total.value, before.value);
        set(total.value, ...series.split(' '));
      }
      previous = totals;
    });
  };
  for (const [kind, name, field, help] of QUEUE_METRICS) {
    register(kind, `phxqueue_queue_${name}`, help, ['queue'], () =>
      allStats().map(([{ queue }, stats]) => ({
        series: queue.name,
        owner: `${queue.queue_uid}`,
        value: field.endsWith('_ms') ? stats[field] / 1_000 : stats[field],
      })),
    );
  }
  for (const [kind, name, field, help] of SCHEDULE_METRICS) {
    register(kind, `phxqueue_queue_${name}`, help, ['queue'], () =>
      allStats().flatMap(([{ queue, schedules }]) =>
        schedules === null ? [] : { series: queue.name, owner: `${queue.queue_uid}`, value: schedules[field] },
      ),
    );
  }
  for (const [kind, name, field, help] of GROUP_METRICS) {
    register(kind, `phxqueue_group_${name}`, help, ['queue', 'group'], () =>
      allStats().flatMap(([{ queue, groups }, stats]) =>
        stats.groups.map((each) => ({
          series: `${queue.name} ${groups.get(each.group_id)?.entry.name}`,
          owner: `${queue.queue_uid} ${each.group_id}`,
          value: field === 'oldest_ready_age_ms' ? each[field] / 1_000 : each[field],
        })),
      ),
    );
  }
  const replaced_help = 'Messages of a named queue that a later one with the same dedup_id replaced';
  register('counter', 'phxqueue_queue_replaced_total', replaced_help, ['queue'], () =>
    allStats().flatMap(([{ queue, control }]) =>
      control === null ? [] : { series: queue.name, owner: `${queue.queue_uid}`, value: control.replaced_count },
    ),
  );
  const aborts_help = 'Messages that were aborted while they waited or ran in a lease group';
  register('counter', 'phxqueue_group_aborts_total', aborts_help, ['queue', 'group'], () =>
    allStats().flatMap(([{ queue, groups }]) =>
      [...groups.values()].flatMap(({ entry, control }) => {
        const [series, owner] = [`${queue.name} ${entry.name}`, `${queue.queue_uid} ${entry.group_id}`];
        return control === null ? [] : { series, owner, value: control.abort_count };
      }),
    ),
  );
  for (const [kind, name, read, help] of WORKFLOW_METRICS) {
    register(kind, `phxqueue_queue_${name}`, help, ['queue'], () =>
      allStats().flatMap(([{ queue, control }]) =>
        control?.workflows ? { series: queue.name, owner: `${queue.queue_uid}`, value: read(control.workflows) } : [],
      ),
    );
  }
  observeTimings(metrics.registry, context);
  const tenants_help = 'Tenants that have messages in a lease group';
  register('gauge', 'phxqueue_group_tenants', tenants_help, ['queue', 'group'], () =>
    allStats().flatMap(([{ queue, shared }]) =>
      (shared?.groups ?? []).map(({ entry, scheduler }) => ({
        series: `${queue.name} ${entry.name}`,
        owner: `${queue.queue_uid} ${entry.group_id}`,
        value: scheduler.tenant_count,
      })),
    ),
  );
  const state_help = 'Estimated size of the state of named queues in a Paxos group; sends are refused at 448 MiB';
  metrics.gauge('phxqueue_store_queue_state_bytes', state_help, ['group'], (set) => {
    for (const paxos_group of paxos_groups) set(context.state(paxos_group).state_bytes, String(paxos_group));
  });
  observeMemory(metrics, context.memory);
  const waits_help = 'Callers that wait for the outcome of a message';
  metrics.gauge('phxqueue_store_outcome_waits', waits_help, [], (set) => set(status.waits.count));
  const watch_help = 'Watch and Lease requests that wait for messages of named queues';
  metrics.gauge('phxqueue_store_watches', watch_help, [], (set) => set(watches.count));
}

function observeMemory(metrics: ReplicaMetrics, memory: MemoryBudget): void {
  const byQueue = (name: string, help: string, read: (account: Account) => number): void =>
    metrics.gauge(name, help, ['queue'], (set) => {
      memory.accounts.update();
      for (const account of memory.accounts.queues.values()) set(read(account), account.name);
    });
  const bytes_help = 'Estimated memory of the state of a named queue, with its history';
  byQueue('phxqueue_queue_memory_bytes', bytes_help, ({ usage }) => usage.bytes);
  const full_help = '1 while a named queue has used up its share of the memory, so that its sends are refused';
  byQueue('phxqueue_queue_memory_full', full_help, ({ is_full }) => Number(is_full));
  const limit_help = 'Memory for the state of all named queues, on the replica of this store that has the least';
  metrics.gauge('phxqueue_store_queue_memory_limit_bytes', limit_help, [], (set) => set(memory.limits.state_bytes_max));
}

/** Merges the samples of each series into one. */
function combine(samples: Iterable<Sample>, merge: (a: number, b: number) => number): Map<string, Sample> {
  const totals = new Map<string, Sample>();
  for (const sample of samples) {
    const total = totals.get(sample.series);
    if (total === undefined) totals.set(sample.series, sample);
    else total.value = merge(total.value, sample.value);
  }
  return totals;
}

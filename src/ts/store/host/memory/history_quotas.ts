/** Divides the disk and the memory for history among the queues, and each queue's quota among its partitions. */

import type { HistoryLimit } from '../../../common/queue_api/history_limits.js';
import { historyBytes } from '../../features/history/state/history.js';
import type { Partition } from '../../queue/partition.js';
import type { QueueContext } from '../context.js';
import type { Accounts } from './accounts.js';
import { HISTORY_FRACTION } from './memory_budget.js';

const MIB = 1024 * 1024;
/** All history on a nearly full disk. A smaller amount would hardly free another segment of the log. */
const NEARLY_FULL_HISTORY_BYTES = 8 * MIB;
/** History may raise the state of a Paxos group only to this fraction of its limit, so that it never blocks sends. */
const CROWDED_FRACTION = 0.75;
/** The memory that the history of a Paxos group keeps in any case. */
const CROWDED_HISTORY_BYTES = 8 * MIB;

/** The log space that the history of a partition may keep, and the limit from which that follows. */
export interface HistoryQuota {
  readonly bytes: number;
  readonly limit: HistoryLimit;
}

/** A full disk leaves no space for history. */
export const FULL_DISK_QUOTA: HistoryQuota = { bytes: 0, limit: 'disk' };

/** The memory of a history, and its part on the JavaScript heap. */
type HistoryPart = 'history_bytes' | 'history_heap_bytes';

/** A size of each partition, in one map for each queue. */
type Sizes = readonly ReadonlyMap<Partition, number>[];

/**
 * Returns the log space that the history of a partition may keep, for the partitions that have a limit. Every replica
 * holds all partitions of its store, so each master arrives at the same quotas.
 */
export function historyQuotas(context: QueueContext): Map<Partition, HistoryQuota> {
  const { view, log, isNearlyFull } = context.options;
  const { accounts, limits } = context.memory;
  accounts.update();
  const queues = () => Array.from(accounts.queues.values(), ({ partitions }) => [...partitions]);
  const disk_bytes = Math.min(view().history_bytes_max, isNearlyFull?.() ? NEARLY_FULL_HISTORY_BYTES : Infinity);
  const quotas = new Map<Partition, HistoryQuota>();
  const log_limit = disk_bytes < view().history_bytes_max ? 'disk' : 'size';
  for (const [partition, bytes] of divideLog(accounts, disk_bytes)) quotas.set(partition, { bytes, limit: log_limit });
  const limitMemory = (
    limit: HistoryLimit,
    part: HistoryPart,
    bytes_max: number,
    includes: (partition: Partition) => boolean,
  ): void => {
    const included = queues().map((queue) => queue.filter(([each]) => includes(each)));
    const sizes = included.map((queue) => new Map(queue.map(([each, usage]) => [each, usage[part]])));
    for (const [partition, quota] of divide(sizes, bytes_max)) {
      const usage = accounts.queues.get(partition.queue.queue_uid)?.partitions.get(partition);
      if (usage === undefined || usage[part] <= quota) continue;
      const bytes = Math.floor((historyBytes(partition) * quota) / usage[part]);
      if (bytes < (quotas.get(partition)?.bytes ?? Infinity)) quotas.set(partition, { bytes, limit });
    }
  };
  const limitNode = (limit: HistoryLimit, part: HistoryPart, bytes_max: number): void => {
    if (accounts.total[part] > bytes_max) limitMemory(limit, part, bytes_max, () => true);
  };
  limitNode('memory', 'history_bytes', limits.state_bytes_max * HISTORY_FRACTION);
  limitNode('heap', 'history_heap_bytes', limits.heap_bytes_max * HISTORY_FRACTION);
  for (let paxos_group = 0; paxos_group < log.groups; paxos_group += 1) {
    const crowded_bytes = CROWDED_FRACTION * context.stateLimits(paxos_group).send_bytes_max;
    const excess_bytes = context.state(paxos_group).state_bytes - crowded_bytes;
    if (excess_bytes <= 0) continue;
    const includes = (partition: Partition): boolean => context.paxosGroupOf(partition) === paxos_group;
    const history_bytes = sum(
      queues()
        .flat()
        .map(([each, usage]) => (includes(each) ? usage.history_bytes : 0)),
    );
    limitMemory('state', 'history_bytes', Math.max(CROWDED_HISTORY_BYTES, history_bytes - excess_bytes), includes);
  }
  return quotas;
}

/** The largest whole quota such that the sizes, each capped at that quota, fit in `total`. Infinity if they all fit. */
export function fairQuota(sizes: readonly number[], total: number): number {
  let left = total;
  for (const [index, size] of sizes.toSorted((one, other) => one - other).entries()) {
    const quota = left / (sizes.length - index);
    if (size > quota) return Math.floor(quota);
    left -= size;
  }
  return Number.POSITIVE_INFINITY;
}

/** Returns the quotas of the partitions whose queues exceed theirs. More partitions give a queue no larger quota. */
function divide(queues: Sizes, total: number): Map<Partition, number> {
  const queue_quota = fairQuota(
    queues.map((sizes) => sum(sizes.values())),
    total,
  );
  const quotas = new Map<Partition, number>();
  for (const sizes of Number.isFinite(queue_quota) ? queues : []) {
    const quota = fairQuota([...sizes.values()], queue_quota);
    if (Number.isFinite(quota)) for (const partition of sizes.keys()) quotas.set(partition, quota);
  }
  return quotas;
}

/** Like `divide`, for the space in the log. It runs every second, so it leaves out the queues that surely fit. */
function divideLog({ total, queues }: Accounts, bytes_max: number): Map<Partition, number> {
  const large: Map<Partition, number>[] = [];
  let left_bytes = bytes_max;
  for (const { usage, partitions } of total.history_log_bytes > bytes_max ? queues.values() : []) {
    if (usage.history_log_bytes <= bytes_max / queues.size) left_bytes -= usage.history_log_bytes;
    else large.push(new Map(Array.from(partitions, ([each, own]) => [each, own.history_log_bytes])));
  }
  return divide(large, left_bytes);
}

function sum(sizes: Iterable<number>): number {
  let total = 0;
  for (const size of sizes) total += size;
  return total;
}

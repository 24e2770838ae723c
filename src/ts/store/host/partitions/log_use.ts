/** What partitions need of the log. Sweeps ask for it every second, so each partition keeps it until it changes. */
import type { LogUse, Partition } from '../../queue/partition.js';

/** Adds up the records of some partitions. It visits the tables only of those that have changed. */
export function logUseOf(partitions: Iterable<Partition>): LogUse {
  const total = noUse();
  for (const partition of partitions) {
    partition.log_use ??= measure(partition);
    add(total, partition.log_use.first_instance, partition.log_use);
  }
  return total;
}

function measure(partition: Partition): LogUse {
  const use = noUse();
  for (const { refs } of partition.tables()) add(use, refs.firstInstance(), refs.sum);
  return use;
}

function add(use: LogUse, first_instance: number, { count, bytes }: Pick<LogUse, 'count' | 'bytes'>): void {
  use.first_instance = Math.min(use.first_instance, first_instance);
  use.count += count;
  use.bytes += bytes;
}

function noUse(): LogUse {
  return { first_instance: Number.POSITIVE_INFINITY, count: 0, bytes: 0 };
}

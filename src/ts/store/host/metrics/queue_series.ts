/** Reads the series of the metrics of named queues from the replicated state, one queue at a time. */

import type { Series } from '../../../ops/streamed_metric.js';
import type { GroupEntry, LocalPlacement, QueueEntry } from '../../../protocol/messages.js';
import type { Partition } from '../../queue/partition.js';
import type { QueueContext } from '../context.js';
import type { Account } from '../memory/accounts.js';

/** What this store has of one queue. It is valid only until the next command is applied. */
export interface StoredQueue {
  /** The newest entry that any of the partitions has. */
  readonly entry: QueueEntry;
  readonly account: Account;
  readonly partitions: readonly Partition[];
  /** What the store knows about the partitions that have arrived or left. */
  readonly placements: readonly LocalPlacement[];
}

/** Returns the value of a series, or undefined to leave the series out. */
export type ReadValue<Subject extends unknown[]> = (...subject: Subject) => Series['value'] | undefined;

/** Yields the series of a metric with the label `queue`. */
export function* queueSeries(context: QueueContext, read: ReadValue<[StoredQueue]>): Iterable<Series[]> {
  for (const queue of storedQueues(context)) {
    const value = read(queue);
    yield value === undefined ? [] : [{ labels: [queue.entry.name], value }];
  }
}

/**
 * Yields the series of a metric with the labels `queue` and `group`. A group is deleted one partition at a time, so its
 * series end with the first: Prometheus would take the sum over the rest for a reset, followed by new events.
 */
export function* groupSeries(context: QueueContext, read: ReadValue<[StoredQueue, GroupEntry]>): Iterable<Series[]> {
  for (const queue of storedQueues(context)) {
    const batch: Series[] = [];
    for (const group of queue.entry.groups) {
      const value = read(queue, group);
      if (value !== undefined) batch.push({ labels: [queue.entry.name, group.name], value });
    }
    yield batch;
  }
}

/** Leaves out a queue from the deletion of its first partition on, for the same reason as a group. */
function* storedQueues(context: QueueContext): Iterable<StoredQueue> {
  const { accounts } = context.memory;
  for (const queue_uid of newestUids(context)) {
    accounts.update();
    const account = accounts.queues.get(queue_uid);
    const placements = placementsOf(context, queue_uid);
    if (account === undefined || placements === null) continue;
    const partitions = [...account.partitions.keys()];
    const { queue: entry } = partitions.reduce((one, other) => (other.queue.version > one.queue.version ? other : one));
    yield { entry, account, partitions, placements };
  }
}

/** A Paxos group that lags behind may still hold a deleted queue whose name has been used again. */
function newestUids({ memory: { accounts } }: QueueContext): number[] {
  accounts.update();
  const uids = new Map<string, number>();
  for (const { name, queue_uid } of accounts.queues.values()) uids.set(name, Math.max(queue_uid, uids.get(name) ?? 0));
  return [...uids.values()];
}

/** Returns null if any Paxos group has deleted the queue. */
function placementsOf(context: QueueContext, queue_uid: number): LocalPlacement[] | null {
  const placements: LocalPlacement[] = [];
  for (let paxos_group = 0; paxos_group < context.options.log.groups; paxos_group += 1) {
    const state = context.state(paxos_group);
    if (state.isClosed(queue_uid)) return null;
    for (const placement of state.placements.ofQueue(queue_uid)) placements.push(placement);
  }
  return placements;
}

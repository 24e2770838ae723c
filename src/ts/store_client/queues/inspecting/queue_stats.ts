/** Adds up the counts of a queue's partitions. */
import type { GroupEntry, GroupStats, PartitionStats, QueueEntry } from '../../../protocol/messages.js';
import { settingsOf } from '../../../protocol/queues/settings.js';
import type { CallOptions, QueueConnection } from '../connection/connection.js';
import { eachPartition } from '../connection/each_partition.js';

/** The counts of a group over all partitions. A cursor group of a pub has only `ready`, `deliverable` and `dead`. */
export type GroupCounts = Omit<GroupStats, 'group_id'> & Pick<GroupEntry, 'name' | 'paused'>;

/** A queue and its counts over all partitions. */
export interface QueueStats extends Omit<PartitionStats, 'groups'> {
  readonly queue: QueueEntry;
  readonly groups: readonly GroupCounts[];
}

const SUMMED = [
  'ready',
  'in_flight',
  'delayed',
  'dead',
  'staying_dead',
  'blocked_keys',
  'held_tenants',
  'workers',
  'received',
  'acknowledged',
  'failed',
  'dead_lettered',
  'expired',
  'discarded',
] as const;

/** Reads the counts of a queue from the masters of its partitions. */
export async function readStats(
  connection: QueueConnection,
  queue: QueueEntry,
  options?: CallOptions,
): Promise<QueueStats> {
  // One partition in each store reports the dead letters of the cursor groups.
  const reporters = new Set(new Map(queue.partitions.map(({ store_id }, index) => [store_id, index])).values());
  const read = (entry: QueueEntry): Promise<PartitionStats[]> =>
    eachPartition(entry, (index) => {
      const fields = entry.queue_uid === 0 && reporters.has(index) ? { dead_of_pub_id: entry.pub_id } : {};
      return connection.callPartition('GetStats', { queue: entry, index }, fields, options);
    });
  // Without its uid, a pub's partition reports the queue that the cursor groups read.
  const of_cursors = queue.pub_id === 0 ? [] : await read({ ...queue, queue_uid: 0 });
  const of_leases = queue.queue_uid === 0 ? [] : await read(queue);
  return addUp(queue, of_leases, of_cursors);
}

/** The counts of a queue at its creation. */
export function emptyStats(queue: QueueEntry): QueueStats {
  return addUp(queue, [], []);
}

function addUp(queue: QueueEntry, of_leases: PartitionStats[], of_cursors: PartitionStats[]): QueueStats {
  const groups = queue.groups.map((group) => groupCounts(queue, group, group.uses_cursors ? of_cursors : of_leases));
  const sent = sum(queue.pub_id === 0 ? of_leases : of_cursors, 'sent');
  const oldest_waiting_send_age_ms = Math.max(0, ...of_leases.map((part) => part.oldest_waiting_send_age_ms));
  const [last_cut] = of_leases.toSorted((one, other) => other.history_cut_at_ms - one.history_cut_at_ms);
  const history_starts = of_leases.flatMap(({ history_since_ms }) => history_since_ms || []);
  return {
    queue,
    groups,
    sent,
    bytes: sum(of_leases, 'bytes'),
    expired: sum(of_leases, 'expired'),
    unmatched: sum(of_leases, 'unmatched'),
    history_bytes: sum(of_leases, 'history_bytes'),
    history_since_ms: history_starts.length === 0 ? 0 : Math.min(...history_starts),
    history_cut_by: last_cut?.history_cut_by ?? '',
    history_cut_at_ms: last_cut?.history_cut_at_ms ?? 0,
    waiting_sends: sum(of_leases, 'waiting_sends'),
    oldest_waiting_send_age_ms,
  };
}

function sum<Field extends string>(parts: readonly Record<Field, number>[], field: Field): number {
  return parts.reduce((total, part) => total + part[field], 0);
}

function groupCounts(queue: QueueEntry, group: GroupEntry, partitions: readonly PartitionStats[]): GroupCounts {
  const { group_id, name, paused } = group;
  const parts = partitions.flatMap(({ groups }) => groups.filter((each) => each.group_id === group_id));
  const sums = Object.fromEntries(SUMMED.map((field) => [field, sum(parts, field)]));
  const oldest_ready_age_ms = Math.max(0, ...parts.map((part) => part.oldest_ready_age_ms));
  const held_until_ms = Math.max(0, ...parts.map((part) => part.held_until_ms));
  // Where a master omits the count, `ready` is the best upper bound.
  const bound = parts.reduce((total, part) => total + (part.deliverable < 0 ? part.ready : part.deliverable), 0);
  const deliverable = paused ? 0 : Math.min(bound, settingsOf(queue, group).concurrency || bound);
  return {
    name,
    paused,
    deliverable,
    oldest_ready_age_ms,
    held_until_ms,
    ...(sums as Record<(typeof SUMMED)[number], number>),
  };
}

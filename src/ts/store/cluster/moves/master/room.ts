/** Decides whether a store has the disk and the memory for partitions that are to move there. */

import type { PartitionSize, QueueEntry } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { QueueContext } from '../../../host/context.js';
import { HISTORY_FRACTION } from '../../../host/memory/memory_budget.js';
import { usageOf } from '../../../host/memory/usage.js';
import { createPartition } from '../../../host/partitions/format.js';
import type { Partition } from '../../../queue/partition.js';

const MIB = 1024 * 1024;
/** While a target decodes a state, it also holds the encoded parts, their concatenation and the map of the records. */
const DECODING_FACTOR = 2.5;
/** A checkpoint holds the map of the records besides the state. */
const CHECKPOINT_FACTOR = 1.4;
const NO_SIZE: PartitionSize = { disk_bytes: 0, memory_bytes: 0, heap_bytes: 0, state_bytes: 0 };

/** Measures a partition without visiting its messages. `disk_bytes` is the size of its records. */
export function sizeOfPartition(partition: Partition): PartitionSize {
  const { bytes, fixed_bytes, heap_bytes } = usageOf(partition);
  const disk_bytes = [...partition.tables()].reduce((sum, { refs }) => sum + refs.sum.bytes, 0);
  return { disk_bytes, memory_bytes: bytes, heap_bytes: fixed_bytes + heap_bytes, state_bytes: partition.state_bytes };
}

/** The size that a partition of a queue has when it starts empty. */
export function sizeOfEmptyPartition(queue: QueueEntry, index: number): PartitionSize {
  return sizeOfPartition(createPartition(0, { queue, index }, true));
}

/** Measures what the smallest replica of this store has left. */
export async function roomOf(context: QueueContext, paxos_group: number): Promise<PartitionSize> {
  const { measureFreeDisk, hasSpace } = context.options;
  const free_bytes = (await measureFreeDisk?.()) ?? Number.POSITIVE_INFINITY;
  const { accounts, limits } = context.memory;
  accounts.update();
  const { fixed_bytes, live_bytes, heap_bytes } = accounts.total;
  const state_bytes = context.stateLimits(paxos_group).send_bytes_max - context.state(paxos_group).state_bytes;
  return {
    disk_bytes: hasSpace(paxos_group) ? free_bytes : 0,
    memory_bytes: limits.state_bytes_max * (1 - HISTORY_FRACTION) - fixed_bytes - live_bytes,
    heap_bytes: limits.heap_bytes_max - fixed_bytes - heap_bytes,
    // A checkpoint holds the map of the records besides a full state, so that a full partition can move too.
    state_bytes: Math.floor(CHECKPOINT_FACTOR * state_bytes),
  };
}

/** Throws `no_room` unless a store with this room can take partitions of these sizes, one after the other. */
export function checkFit(store_id: number, sizes: readonly (PartitionSize | undefined)[], room = NO_SIZE): void {
  const sum = (field: keyof PartitionSize): number => sizes.reduce((total, size) => total + (size?.[field] ?? 0), 0);
  const largest_bytes = Math.max(...sizes.map((size) => size?.state_bytes ?? 0));
  const needs = [
    // The state is written to the log and to a checkpoint, and it enlarges the disk's reserve.
    ['disk space', sum('disk_bytes') + 4 * sum('state_bytes'), room.disk_bytes],
    ['memory', sum('memory_bytes') + DECODING_FACTOR * largest_bytes, room.memory_bytes],
    ['heap memory', sum('heap_bytes'), room.heap_bytes],
    ['space in one Paxos group', CHECKPOINT_FACTOR * largest_bytes, room.state_bytes],
  ] as const;
  for (const [resource, needed, free] of needs) {
    if (needed <= free) continue;
    const needs_mib = (needed / MIB).toFixed(1);
    const has_mib = (Math.max(0, free) / MIB).toFixed(1);
    const problem = `store ${store_id} needs ${needs_mib} MiB of ${resource} for the move, but has ${has_mib} MiB`;
    throw new QueueError('no_room', `${problem}: choose another store, or let workers shrink the backlog`);
  }
}

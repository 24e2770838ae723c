/** Placements: the address of a partition together with its epoch, which is 0 until the partition first moves. */
import type { Move, PartitionAddress, Placement, QueueEntry } from '../messages.js';
import { QueueError } from './errors.js';

/** The phases of a move, as operators see them. */
export const MOVE_PHASES = ['planned', 'waiting', 'copying', 'frozen', 'switched', 'cancelling'] as const;
/** The default and the lowest rate at which a move copies a backlog. */
export const MOVE_BYTES_PER_S = { usual: 8 * 1024 * 1024, min: 1024 } as const;

/** The answer of a store that a partition has left. */
export class MovedError extends QueueError {
  readonly moved_to: Placement;

  constructor(moved_to: Placement) {
    super('wrong_store', `the partition has moved to store ${moved_to.store_id}`);
    this.moved_to = moved_to;
  }
}

/** Returns the placement of a partition that has moved to an address. */
export function placementAt({ store_id, queue_id }: PartitionAddress, index: number, epoch: number): Placement {
  return { index, store_id, queue_id, epoch, first_store: 0, starts_empty: false };
}

/** Returns the placement that an entry of the catalog lists for a partition. */
export function placementOf({ partitions, moved }: QueueEntry, index: number): Placement {
  return (
    moved.find((each) => each.index === index) ??
    placementAt(partitions[index] ?? { store_id: 0, queue_id: 0 }, index, 0)
  );
}

/** Returns an entry in which one partition has another placement. */
export function withPlacement(entry: QueueEntry, placement: Placement): QueueEntry {
  const { index, store_id, queue_id } = placement;
  const before = placementOf(entry, index);
  const moved = entry.moved.filter((each) => each !== before);
  moved.push({ ...placement, first_store: before.first_store || before.store_id });
  return { ...entry, moved, partitions: entry.partitions.with(index, { store_id, queue_id }) };
}

/** Finds a partition that neither is in one of these stores nor was created in one of them. */
export function placedOutside(entry: QueueEntry, stores: readonly number[]): PartitionAddress | undefined {
  return entry.partitions.find(
    ({ store_id }, index) => !stores.includes(store_id) && !stores.includes(placementOf(entry, index).first_store),
  );
}

/** Whether two addresses name the same copy of a partition. */
export function isSameAddress(one: PartitionAddress, other: PartitionAddress): boolean {
  return one.store_id === other.store_id && one.queue_id === other.queue_id;
}

/** The address that a move takes its partition from. */
export function sourceOf({ from_store, from_number }: Move): PartitionAddress {
  return { store_id: from_store, queue_id: from_number };
}

/** The placement that a move gives its partition. */
export function destinationOf({ to_store, to_number, index, epoch }: Move): Placement {
  return placementAt({ store_id: to_store, queue_id: to_number }, index, epoch);
}

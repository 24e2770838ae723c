/** Chooses the stores of a new queue's partitions. */
import type { PartitionAddress, QueueEntry } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../protocol/queues/limits.js';
import { placedOutside } from '../../../../protocol/queues/placement.js';
import type { StoreList } from '../../../../protocol/store_list.js';
import type { StoreEntry } from '../../../../store_client/queues/connection/connection.js';
import type { Catalog } from '../state/state.js';

const LAST_PARTITION_NUMBER = 2 ** 31 - 1;
/** The fractional parts of this number's multiples cover the range from 0 to 1 evenly. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/** A store, and the weight by which it gets a queue's partitions. */
export type StoreWeight = Pick<StoreEntry, 'store_id' | 'scale'>;

/**
 * Returns the stores for a new queue. Those in `named` get equally many partitions, whatever their weights.
 * `configured` has the stores from the files or, for `phxqueue serve`, the scale 0 for each store that is down or full.
 * Throws QueueError.
 */
export function storesForQueue(
  list: StoreList,
  configured: readonly StoreWeight[],
  named: readonly number[],
): readonly StoreWeight[] {
  const active = list.stores.filter(({ state }) => state === 'active');
  const stores = list.version === 0 ? configured : active.map(({ id, weight }) => ({ store_id: id, scale: weight }));
  const ids = stores.map(({ store_id }) => store_id);
  const unknown = named.find((id) => !ids.includes(id));
  checkArgument(unknown === undefined, `the cluster has no active store ${unknown}, only ${ids.join(', ')}`, 'stores');
  if (named.length > 0) return [...new Set(named)].map((store_id) => ({ store_id, scale: 1 }));
  if (list.version === 0) return stores;
  const weighted = stores.filter(({ scale }) => scale > 0);
  checkArgument(weighted.length > 0, 'every store has the weight 0: raise a weight, or name the stores', 'stores');
  const down = configured.filter(({ scale }) => scale === 0).map(({ store_id }) => store_id);
  const running = weighted.filter(({ store_id }) => !down.includes(store_id));
  return running.length > 0 ? running : weighted;
}

/** Throws `queue_exists` if stores are named, and an existing queue has a partition in another one. */
export function checkPlacement(entry: QueueEntry, named: readonly number[]): void {
  const other = placedOutside(entry, named);
  if (named.length === 0 || other === undefined) return;
  const problem = `queue "${entry.name}" exists with a partition in store ${other.store_id}`;
  throw new QueueError('queue_exists', `${problem}: move it, or use another name`, false, 'stores');
}

/**
 * Spreads the partitions of a new queue over the stores by `scale`. Each store owns a part of the range from 0 to 1,
 * and the partitions are evenly spaced points in that range. Their offset changes with each queue, so that small queues
 * are spread too. A store's partitions get consecutive numbers, which spreads them over its Paxos groups.
 */
export function placePartitions(catalog: Catalog, stores: readonly StoreWeight[], count: number): PartitionAddress[] {
  const has_scales = stores.some(({ scale }) => scale > 0);
  let total = 0;
  const ranges = stores.map(({ store_id, scale }) => {
    total += has_scales ? scale : 1;
    return { store_id, end: total, last: catalog.last_partitions.get(store_id) ?? FIRST_PARTITION_NUMBER - 1 };
  });
  const offset = (catalog.last_queue_uid * GOLDEN_RATIO) % 1;
  return Array.from({ length: count }, (_, index) => {
    const range = ranges.find(({ end }) => ((index + offset) / count) * total < end);
    if (range === undefined || range.last === LAST_PARTITION_NUMBER) {
      throw new QueueError('too_many_partitions', 'no store has a partition number left');
    }
    range.last += 1;
    return { store_id: range.store_id, queue_id: range.last };
  });
}

/** Chooses the fewest moves that give each store its quota of some partitions. */

import type { Move, QueueEntry, StartMovesRequest } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { requireQueue } from '../../catalog/master/catalog_master.js';
import type { Directory } from '../../catalog/master/directory.js';
import type { StoreWeight } from '../../catalog/master/placement.js';
import type { Catalog } from '../../catalog/state/state.js';

/** A partition, and the store that it is in or is moving to. */
interface Located {
  readonly entry: QueueEntry;
  readonly index: number;
  readonly store_id: number;
  readonly move: Move | undefined;
}

/** A partition that should move, and its new store. */
export interface PlannedMove {
  readonly entry: QueueEntry;
  readonly index: number;
  readonly to_store: number;
}

/**
 * Plans the moves of a request. `stores` has all active stores with their weights. `assumed` stands for the entry of
 * the request's queue. Throws QueueError.
 */
export function planMoves(
  directory: Directory,
  stores: readonly StoreWeight[],
  request: StartMovesRequest,
  assumed?: QueueEntry,
): PlannedMove[] {
  const { catalog } = directory;
  const { queue, drained_store } = request;
  const ids = stores.map(({ store_id }) => store_id);
  const unknown = [...request.stores, ...(drained_store === 0 ? [] : [drained_store])].find((id) => !ids.includes(id));
  checkArgument(unknown === undefined, `the cluster has no active store ${unknown}, only ${ids.join(', ')}`, 'stores');
  if (queue !== '') {
    const entry = assumed ?? requireQueue(directory, queue, 0);
    if (entry.pub_id !== 0) throw new QueueError('defined_in_files', `"${queue}" is a pub, which cannot move`);
    if (entry.state === EntryState.CREATING) throw new QueueError('unavailable', `queue "${queue}" is being created`);
    checkArgument(request.stores.length > 0, 'name at least one store', 'stores');
    const equal = Array.from(new Set(request.stores), (store_id) => ({ store_id, scale: 1 }));
    return balance(locate(catalog, [entry]), equal, () => true);
  }
  const weights = stores.filter(({ store_id, scale }) => scale > 0 && store_id !== drained_store);
  checkArgument(weights.length > 0, 'no store with a weight above 0 can take partitions: raise a weight');
  const entries = catalog
    .entries()
    .filter(({ pub_id, state }) => pub_id === 0 && (state === EntryState.READY || state === EntryState.UPDATING));
  // A store with the weight 0 has the queues that named it, and only a drain takes them away.
  const involved = new Set([drained_store, ...weights.map(({ store_id }) => store_id)]);
  const partitions = locate(catalog, entries).filter(({ store_id }) => involved.has(store_id));
  return balance(partitions, weights, (store_id) => drained_store === 0 || store_id === drained_store);
}

/** Whether a request concerns an unfinished move. A rebalancing concerns all of them. */
export function isMeantBy({ queue, drained_store }: StartMovesRequest, move: Move): boolean {
  return queue === '' ? drained_store === 0 || move.from_store === drained_store : move.queue === queue;
}

/** The unfinished moves to which a request gives another rate, with that rate. */
export function withNewRate({ moves }: Catalog, request: StartMovesRequest): Move[] {
  const { bytes_per_s } = request;
  return [...moves.by_id.values()]
    .filter((move) => bytes_per_s !== 0 && move.bytes_per_s !== bytes_per_s)
    .filter((move) => move.phase === 'copying' && isMeantBy(request, move))
    .map((move) => ({ ...move, bytes_per_s }));
}

function locate({ moves }: Catalog, entries: readonly QueueEntry[]): Located[] {
  const moving = new Map(Array.from(moves.by_id.values(), (move) => [`${move.queue_uid} ${move.index}`, move]));
  return entries.flatMap((entry) =>
    entry.partitions.map(({ store_id }, index) => {
      const move = moving.get(`${entry.queue_uid} ${index}`);
      return { entry, index, move, store_id: move?.phase === 'copying' ? move.to_store : store_id };
    }),
  );
}

function balance(
  partitions: readonly Located[],
  weights: readonly StoreWeight[],
  mayLeave: (store_id: number) => boolean,
): PlannedMove[] {
  const surplus = surplusOf(partitions, weights);
  const of = (store_id: number): number => surplus.get(store_id) ?? 0;
  // Taking the last partitions of all queues first spreads each queue over the stores.
  const rank = ({ move, entry, index }: Located): number =>
    move === undefined ? (index + 0.5) / entry.partitions.length : 0;
  const planned: PlannedMove[] = [];
  for (const { entry, index, store_id, move } of partitions.toSorted((one, other) => rank(other) - rank(one))) {
    if (of(store_id) <= 0 || !mayLeave(store_id)) continue;
    if (move !== undefined) {
      const problem = `partition ${index} of queue "${entry.name}" is still part of move ${move.id}`;
      throw new QueueError('queue_in_use', `${problem}: wait for that move, or cancel it`);
    }
    const to_store = weights.reduce((one, other) => (of(other.store_id) < of(one.store_id) ? other : one)).store_id;
    surplus.set(store_id, of(store_id) - 1).set(to_store, of(to_store) + 1);
    planned.push({ entry, index, to_store });
  }
  return planned.reverse();
}

/** By store: how many partitions it has beyond its quota. A quota is rounded up where that saves a move. */
function surplusOf(partitions: readonly Located[], weights: readonly StoreWeight[]): Map<number, number> {
  const surplus = new Map<number, number>();
  for (const { store_id } of partitions) surplus.set(store_id, (surplus.get(store_id) ?? 0) + 1);
  const total = weights.reduce((sum, { scale }) => sum + scale, 0);
  const quotas = weights.map(({ store_id, scale }) => {
    const whole = Math.floor((partitions.length * scale) / total);
    const fraction = (partitions.length * scale) % total;
    const extra = (surplus.get(store_id) ?? 0) - whole;
    return { store_id, whole, extra, priority: fraction > 0 && extra > 0 ? total + fraction : fraction };
  });
  const spare = quotas.reduce((left, { whole }) => left - whole, partitions.length);
  quotas.sort((one, other) => other.priority - one.priority);
  for (const [at, { store_id, extra }] of quotas.entries()) surplus.set(store_id, extra - Number(at < spare));
  return surplus;
}

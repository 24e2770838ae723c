/** Consistent hashing. It matches the C++ original exactly, because all clients must make the same routing choices. */
import { lowerBound } from '../common/binary_search.js';
import { type Endpoint, encodeAddr } from './address.js';
import { crc32Int32, crc32Uint64, hashInt32, hashUint64 } from './hash.js';

/** A hash ring of points and their owners. If two owners have the same point, the first one keeps it. */
class Ring<Owner> {
  readonly #points: readonly (readonly [bigint, Owner])[];

  constructor(entries: Iterable<readonly [bigint, Owner]>) {
    const owners = new Map<bigint, Owner>();
    for (const [point, owner] of entries) if (!owners.has(point)) owners.set(point, owner);
    this.#points = [...owners].sort(([a], [b]) => (a < b ? -1 : 1));
  }

  /** Returns the first point at or after `key`, wrapping around. Undefined if the ring is empty. */
  at(key: bigint): readonly [bigint, Owner] | undefined {
    const index = lowerBound(0, this.#points.length, (at) => (this.#points[at]?.[0] ?? key) < key);
    return this.#points[index] ?? this.#points[0];
  }
}

/** The fields of a store that determine its points on the ring. */
export interface RingStore {
  readonly store_id: number;
  readonly addrs: readonly Endpoint[];
  /** The weight: the number of points on the ring. */
  readonly scale: number;
}

/** Chooses the store to which a producer sends an item. */
export class StoreRing<Store extends RingStore> {
  readonly stores: readonly Store[];
  readonly #ring: Ring<Store>;
  readonly #own_rings: ReadonlyMap<Store, Ring<Store>>;

  constructor(stores: readonly Store[]) {
    this.stores = stores;
    const entries: [bigint, Store][] = [];
    const own_entries = new Map<Store, [bigint, Store][]>();
    const taken = new Set<bigint>();
    for (const store of stores) {
      const points = storePoints(store).filter((point) => !taken.has(point));
      for (const point of points) taken.add(point);
      const own = points.map((point): [bigint, Store] => [point, store]);
      own_entries.set(store, own);
      entries.push(...own);
    }
    this.#ring = new Ring(entries);
    this.#own_rings = new Map([...own_entries].map(([store, own]) => [store, new Ring(own)]));
  }

  /**
   * Returns the store for a key from `storeKey`, or undefined if there are no stores.
   *
   * A first attempt goes to the owner of the key. A retry goes to the store, among those not in `tried`, whose first
   * point at or after the key (wrapping around) is numerically smallest. If no untried store has a point, the key
   * modulo the number of stores is used as an index.
   */
  select(key: bigint, tried: ReadonlySet<Store> = new Set()): Store | undefined {
    if (this.stores.length === 0) return undefined;
    const chosen = tried.size === 0 ? this.#ring.at(key) : this.#selectOther(key, tried);
    if (chosen !== undefined) return chosen[1];
    // Retries index the stores by ascending id, as the C++ original does. First attempts use the configured order,
    // because any other order would move existing keys to another store.
    const stores = tried.size === 0 ? this.stores : this.stores.toSorted((a, b) => a.store_id - b.store_id);
    return stores[Number(key % BigInt(stores.length))];
  }

  #selectOther(key: bigint, tried: ReadonlySet<Store>): readonly [bigint, Store] | undefined {
    let smallest: readonly [bigint, Store] | undefined;
    for (const [store, ring] of this.#own_rings) {
      if (tried.has(store)) continue;
      const next = ring.at(key);
      if (next !== undefined && (smallest === undefined || next[0] < smallest[0])) smallest = next;
    }
    return smallest;
  }
}

/** Returns the points of a store on the `StoreRing`. */
export function storePoints({ addrs, scale }: Omit<RingStore, 'store_id'>): bigint[] {
  let seed = 0n;
  for (const addr of addrs) seed = hashUint64(encodeAddr(addr), seed);
  return Array.from({ length: scale }, (_, i) => hashInt32(i, seed));
}

/**
 * Returns the position of an ordering key on the `StoreRing`. `attempt` counts from 0 if retries switch stores
 * (`producer_retry_switch_store`), and is null otherwise.
 */
export function storeKey(topic_id: number, uin: bigint, attempt: number | null): bigint {
  const key = hashInt32(topic_id, hashUint64(uin, 0n));
  return attempt === null ? key : hashInt32(attempt, key);
}

/**
 * Returns a number that, modulo the number of queues in a queue_info (a set of queues with common settings), selects
 * the queue of an ordering key. `attempt` counts from 0 if retries switch queues (`producer_retry_switch_queue`), and
 * is always 0 otherwise.
 */
export function queueRank(topic_id: number, uin: bigint, attempt: number): number {
  return crc32Int32(topic_id, crc32Uint64(uin, 0)) + attempt;
}

/** A consumer and its weight. */
export interface RingConsumer {
  readonly addr: Endpoint;
  /** The weight: the number of points on the ring. */
  readonly scale: number;
}

/** Assigns each queue to a consumer. */
export class ConsumerRing<Consumer extends RingConsumer> {
  readonly #ring: Ring<Consumer>;

  constructor(consumers: readonly Consumer[]) {
    const ordered = consumers
      .map((consumer) => ({ consumer, code: encodeAddr(consumer.addr) }))
      .sort((a, b) => (a.code < b.code ? -1 : 1));
    const entries: [bigint, Consumer][] = [];
    for (const { consumer, code } of ordered) {
      const seed = hashUint64(code, 0n);
      for (let i = 0; i < consumer.scale; i += 1) entries.push([low32(hashInt32(i, seed)), consumer]);
    }
    this.#ring = new Ring(entries);
  }

  /** Returns the consumer that serves a queue for a consumer group, or undefined if all weights are 0. */
  owner(consumer_group_id: number, store_id: number, queue_id: number): Consumer | undefined {
    const key = hashInt32(queue_id, hashInt32(store_id, hashInt32(consumer_group_id, 0n)));
    return this.#ring.at(low32(key))?.[1];
  }
}

function low32(hash: bigint): bigint {
  return BigInt.asUintN(32, hash);
}

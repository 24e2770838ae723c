/** Routing: chooses the store and queue of each item. circuit_breaker.ts tracks the stores to avoid. */
import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { servesPub } from '../../config/topic.js';
import { RetCode } from '../../protocol/ret_code.js';
import { queueRank, StoreRing, storeKey } from '../../protocol/ring.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import { type Route, routeKey } from '../../store_client/store_client.js';
import type { EncodedItem } from '../item.js';

/** Random keys have 31 bits, like those of other PhxQueue clients. */
const RANDOM_KEYS = 2 ** 31;

/** The fields of an item that determine its destination. */
type RoutingFields = Pick<EncodedItem, 'pub_id' | 'count' | 'uin'>;

/** The store and queue chosen for an item. */
export interface Destination {
  readonly route: Route;
  readonly store: StoreConfig;
  /** Whether the queue is configured to discard all items. */
  readonly drop_all: boolean;
  /** The cached `routeKey(route)`. */
  readonly key: string;
}

/** The empty set of stores, for items that have not been tried yet. */
export const NO_STORES: ReadonlySet<StoreConfig> = new Set();

/**
 * Chooses the queue and store for the items of one topic, by the same rules as every PhxQueue client. Items with the
 * same pub, retry count and key get the same destination until the configuration changes.
 */
export class Selector {
  readonly #files: TopicFiles;
  readonly #random: () => number;
  /** The consistent-hash ring of each pub, made of the stores that serve that pub. */
  readonly #rings = new Map<number, StoreRing<StoreConfig>>();
  /** Cached destinations, by store and queue id. */
  readonly #destinations = new Map<StoreConfig, Map<number, Destination>>();

  constructor(files: TopicFiles, random: () => number = Math.random) {
    this.#files = files;
    this.#random = random;
  }

  /** Returns a routing key for items without an ordering key. */
  randomKey(): number {
    return Math.floor(this.#random() * RANDOM_KEYS);
  }

  /**
   * Returns the destination of an item. `key` is a random routing key, which replaces the item's ordering key (`uin`)
   * if that is 0 or the queue has `handle_by_random_uin`. With `producer_retry_switch_queue`, each further attempt goes
   * to the next queue. With `producer_retry_switch_store`, it goes to a store outside `tried`; if
   * `producer_nretry_raw_add` is also above 0, stores that the circuit breaker has blocked are the last resort. Throws
   * EnqueueError if the configuration has no destination for the item.
   */
  choose(
    item: RoutingFields,
    key: number,
    attempt: number,
    tried: ReadonlySet<StoreConfig>,
    isBlocked: (store: StoreConfig) => boolean = () => false,
  ): Destination {
    const { topic, info } = this.#files;
    const { producer_retry_switch_store, producer_retry_switch_queue, producer_nretry_raw_add } = topic.topic;
    const queue_info = topic.queueInfoByCount(item.pub_id, item.count);
    if (queue_info === undefined) throw this.#noQueueError(item);
    const routing_key = item.uin === 0n || queue_info.handle_by_random_uin === 1 ? BigInt(key) : item.uin;
    const rank = queueRank(info.topic_id, routing_key, producer_retry_switch_queue === 1 ? attempt : 0);
    const queue_id = topic.queueByRank(queue_info.queue_info_id, rank);
    if (queue_id === undefined) {
      const message = `queue_info ${queue_info.queue_info_id} of topic ${info.topic_id} has no queues`;
      throw new EnqueueError(RetCode.NQUEUE_INVALID, message);
    }
    const ring = this.#ringOf(item.pub_id);
    const switching = producer_retry_switch_store === 1;
    let store = ring.stores[0];
    if (ring.stores.length > 1) {
      // A topic without retries never moves an item away from the store that its key selects, even if that store is
      // blocked.
      const avoids = producer_nretry_raw_add > 0 ? isBlocked : () => false;
      const store_key = storeKey(info.topic_id, routing_key, switching ? attempt : null);
      store = ring.select(store_key, switching ? storesToAvoid(ring, tried, avoids) : NO_STORES);
    }
    if (store === undefined) {
      throw new EnqueueError(RetCode.RANGE_STORE, `no store of topic ${info.topic_id} serves pub ${item.pub_id}`);
    }
    return this.#destination(store, queue_id, queue_info.drop_all === 1);
  }

  #destination(store: StoreConfig, queue_id: number, drop_all: boolean): Destination {
    let destinations = this.#destinations.get(store);
    if (destinations === undefined) {
      destinations = new Map();
      this.#destinations.set(store, destinations);
    }
    let destination = destinations.get(queue_id);
    if (destination?.drop_all !== drop_all) {
      const route = { topic_id: this.#files.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
      destination = { route, store, drop_all, key: routeKey(route) };
      destinations.set(queue_id, destination);
    }
    return destination;
  }

  #ringOf(pub_id: number): StoreRing<StoreConfig> {
    let ring = this.#rings.get(pub_id);
    if (ring === undefined) {
      ring = new StoreRing(this.#files.stores.filter((store) => servesPub(store, pub_id)));
      this.#rings.set(pub_id, ring);
    }
    return ring;
  }

  #noQueueError({ pub_id, count }: RoutingFields): EnqueueError {
    const { topic, info } = this.#files;
    if (topic.pub(pub_id) === undefined) {
      return new EnqueueError(RetCode.RANGE_PUB, `topic ${info.topic_id} has no pub ${pub_id}`);
    }
    const message = `the retry chain of pub ${pub_id} of topic ${info.topic_id} ends before retry ${count}`;
    return new EnqueueError(RetCode.RANGE_CNT, message);
  }
}

/** Returns the stores to avoid: those already tried, plus the blocked ones unless that would exclude every store. */
function storesToAvoid(
  ring: StoreRing<StoreConfig>,
  tried: ReadonlySet<StoreConfig>,
  isBlocked: (store: StoreConfig) => boolean,
): ReadonlySet<StoreConfig> {
  const both = new Set([...tried, ...ring.stores.filter(isBlocked)]);
  return ring.stores.every((store) => both.has(store)) ? tried : both;
}

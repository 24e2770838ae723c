import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { servesPub } from '../../config/topic.js';
import { RetCode } from '../../protocol/ret_code.js';
import { queueRank, StoreRing, storeKey } from '../../protocol/ring.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import { type Route, routeKey } from '../../store_client/store_client.js';

/** Largest random key; 31 bits, as those of other clients. */
const RANDOM_KEYS = 2 ** 31;

/** What decides where an item goes. */
export interface Selectable {
  readonly pub_id: number;
  /** How often the item was enqueued again. */
  readonly count: number;
  /** The ordering key; 0n means none. */
  readonly uin: bigint;
}

/** Where items go, and whether they are thrown away there. */
export interface Choice {
  readonly route: Route;
  readonly store: StoreConfig;
  readonly drop_all: boolean;
  /** Of the route. */
  readonly key: string;
}

/** For items that were tried nowhere. */
export const NOWHERE: ReadonlySet<StoreConfig> = new Set();

/**
 * Chooses queue and store of the items of one topic, by the same rules as all clients of PhxQueue: items of one pub,
 * count and key get the same queue of the same store as long as the configuration stays as it is.
 */
export class Selector {
  readonly #files: TopicFiles;
  readonly #random: () => number;
  /** A ring has the stores that serve a pub, so each pub has its own. */
  readonly #rings = new Map<number, StoreRing<StoreConfig>>();
  /** The choices that were made, by store and queue. */
  readonly #choices = new Map<StoreConfig, Map<number, Choice>>();

  constructor(files: TopicFiles, random: () => number = Math.random) {
    this.#files = files;
    this.#random = random;
  }

  /** A key for items that have none. */
  randomKey(): number {
    return Math.floor(this.#random() * RANDOM_KEYS);
  }

  /**
   * Where an item goes. `key` takes the place of a uin that is 0 or not to be looked at. From attempt 1 on it is the
   * next queue and a store that is not in `tried`, if the configuration wants retries to switch; if it wants any at all,
   * `isBlocked` stores come last then. Throws EnqueueError if the configuration has no place for the item.
   */
  choose(
    item: Selectable,
    key: number,
    attempt: number,
    tried: ReadonlySet<StoreConfig>,
    isBlocked: (store: StoreConfig) => boolean = () => false,
  ): Choice {
    const { topic, info } = this.#files;
    const { producer_retry_switch_store, producer_retry_switch_queue, producer_nretry_raw_add } = topic.topic;
    const queue_info = topic.queueInfoByCount(item.pub_id, item.count);
    if (queue_info === undefined) throw this.#noQueue(item);
    const u = item.uin === 0n || queue_info.handle_by_random_uin === 1 ? BigInt(key) : item.uin;
    const rank = queueRank(info.topic_id, u, producer_retry_switch_queue === 1 ? attempt : 0);
    const queue_id = topic.queueByRank(queue_info.queue_info_id, rank);
    if (queue_id === undefined) {
      const message = `queue_info ${queue_info.queue_info_id} of topic ${info.topic_id} has no queues`;
      throw new EnqueueError(RetCode.NQUEUE_INVALID, message);
    }
    const ring = this.#ringOf(item.pub_id);
    const switching = producer_retry_switch_store === 1;
    let store = ring.stores[0];
    if (ring.stores.length > 1) {
      // Without retries an item is in its own store or nowhere.
      const avoids = producer_nretry_raw_add > 0 ? isBlocked : () => false;
      const place = storeKey(info.topic_id, u, switching ? attempt : null);
      store = ring.select(place, switching ? avoided(ring, tried, avoids) : NOWHERE);
    }
    if (store === undefined) {
      throw new EnqueueError(RetCode.RANGE_STORE, `no store of topic ${info.topic_id} serves pub ${item.pub_id}`);
    }
    return this.#choice(store, queue_id, queue_info.drop_all === 1);
  }

  #choice(store: StoreConfig, queue_id: number, drop_all: boolean): Choice {
    let choices = this.#choices.get(store);
    if (choices === undefined) {
      choices = new Map();
      this.#choices.set(store, choices);
    }
    let choice = choices.get(queue_id);
    if (choice?.drop_all !== drop_all) {
      const route = { topic_id: this.#files.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
      choice = { route, store, drop_all, key: routeKey(route) };
      choices.set(queue_id, choice);
    }
    return choice;
  }

  #ringOf(pub_id: number): StoreRing<StoreConfig> {
    let ring = this.#rings.get(pub_id);
    if (ring === undefined) {
      ring = new StoreRing(this.#files.stores.filter((store) => servesPub(store, pub_id)));
      this.#rings.set(pub_id, ring);
    }
    return ring;
  }

  #noQueue({ pub_id, count }: Selectable): EnqueueError {
    const { topic, info } = this.#files;
    if (topic.pub(pub_id) === undefined) {
      return new EnqueueError(RetCode.RANGE_PUB, `topic ${info.topic_id} has no pub ${pub_id}`);
    }
    const message = `the retry chain of pub ${pub_id} of topic ${info.topic_id} ends before retry ${count}`;
    return new EnqueueError(RetCode.RANGE_CNT, message);
  }
}

/** Stores that were tried, and those that are blocked as long as any is left. */
function avoided(
  ring: StoreRing<StoreConfig>,
  tried: ReadonlySet<StoreConfig>,
  isBlocked: (store: StoreConfig) => boolean,
): ReadonlySet<StoreConfig> {
  const both = new Set([...tried, ...ring.stores.filter(isBlocked)]);
  return ring.stores.every((store) => both.has(store)) ? tried : both;
}

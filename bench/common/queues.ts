import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { UINT64_MAX, WIRE_CURSOR_NONE } from '../../src/ts/protocol/limits.js';
import { encode, type GetResponse } from '../../src/ts/protocol/messages.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { type Route, StoreClient } from '../../src/ts/store_client/store_client.js';

/** The topic of a local cluster. */
export const TOPIC_ID = 1000;
/** The number of Adds in flight while filling the queues. */
const ADDS_IN_FLIGHT = 16;
const RETRY_MS = 10;
/** The timeout of a Get, and of each wait for a condition. */
export const WITHIN_MS = 180_000;
const SOCKET_TIMEOUT_MS = 30_000;

interface QueuesOptions {
  readonly queues: number;
  readonly payload_bytes: number;
}

/** The cursors that a reader sends with its next Get. */
export interface Position {
  /** The Get acknowledges the items up to this cursor. */
  readonly prev: bigint;
  /** The Get returns the items after this cursor. */
  readonly next: bigint;
}

/** The position of a reader that has not read anything yet. */
export const START_POSITION: Position = { prev: WIRE_CURSOR_NONE, next: WIRE_CURSOR_NONE };

/** Encodes an item for all consumer groups. */
export function encodeItem(buffer: Buffer, uin: bigint): Uint8Array {
  const meta = { topic_id: TOPIC_ID, handle_id: 1, pub_id: 1, uin };
  return encode('QItem', { buffer, consumer_group_ids: UINT64_MAX, pub_id: 1, meta });
}

/** Sends Adds and Gets directly to the queues of the first store, without Producer and Consumer. */
export class Queues {
  readonly #rpc = new RpcClient({ socket_timeout_ms: SOCKET_TIMEOUT_MS });
  readonly #client = new StoreClient(new MasterClient(this.#rpc));
  readonly #routes: readonly Route[];
  readonly #items: readonly Uint8Array[];
  /** The number of items added to each queue. */
  readonly #added: number[];

  constructor(cluster: LocalCluster, { queues, payload_bytes }: QueuesOptions) {
    const addrs = cluster.stores.map((_, store) => cluster.storeAddress(store));
    const numbers = Array.from({ length: queues }, (_, queue_id) => queue_id);
    this.#routes = numbers.map((queue_id) => ({ topic_id: TOPIC_ID, store_id: 1, queue_id, addrs }));
    this.#added = numbers.map(() => 0);
    const buffer = Buffer.alloc(payload_bytes, 'x');
    // Many distinct keys let a consumer handle the items concurrently.
    this.#items = Array.from({ length: 1_000 }, (_, key) => encodeItem(buffer, BigInt(key + 1)));
  }

  get count(): number {
    return this.#routes.length;
  }

  /** How many items were added to all queues. */
  get added(): number {
    return this.#added.reduce((sum, added) => sum + added, 0);
  }

  addedTo(queue: number): number {
    return this.#added[queue] ?? 0;
  }

  /** Adds at least `items` items, round-robin over the queues. */
  async add(items: number, items_per_add: number): Promise<void> {
    const adds = Math.ceil(items / items_per_add);
    let next = 0;
    const addLoop = async (): Promise<void> => {
      for (let add = next++; add < adds; add = next++) await this.addTo(add % this.count, items_per_add);
    };
    await Promise.all(Array.from({ length: ADDS_IN_FLIGHT }, addLoop));
  }

  /** Adds items to one queue, and retries until a store accepts them. */
  async addTo(queue: number, items: number): Promise<void> {
    const batch = Array.from({ length: items }, (_, index) => this.#item(index));
    for (;;) {
      try {
        await this.#client.add(this.#route(queue), batch);
        this.#added[queue] = this.addedTo(queue) + items;
        return;
      } catch (error) {
        if (!(error instanceof EnqueueError)) throw error;
        await delay(RETRY_MS);
      }
    }
  }

  /** Sends one Get, which acknowledges the items up to `at.prev`. Resolves to null if the Get failed. */
  async get(queue: number, consumer_group_id: number, limit: number, at: Position): Promise<GetResponse | null> {
    const { topic_id, store_id, queue_id } = this.#route(queue);
    const cursors = { prev_cursor_id: at.prev, next_cursor_id: at.next };
    const request = { topic_id, store_id, queue_id, consumer_group_id, limit, ...cursors };
    const { response } = await this.#client.get(this.#route(queue), request, AbortSignal.timeout(WITHIN_MS));
    return response ?? null;
  }

  close(): Promise<void> {
    return this.#rpc.close();
  }

  #route(queue: number): Route {
    const route = this.#routes[queue];
    assert(route !== undefined, `there is a queue ${queue}`);
    return route;
  }

  #item(index: number): Uint8Array {
    const item = this.#items[index % this.#items.length];
    assert(item !== undefined, 'there are items');
    return item;
  }
}

/** The queues of the first store, as producers and consumers without the rest of the client use them. */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { encode, type GetResponse } from '../../src/ts/protocol/messages.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { type Route, StoreClient } from '../../src/ts/store_client/store_client.js';

export const TOPIC_ID = 1000;
export const NO_CURSOR = 2n ** 64n - 1n;
/** Adds under way at once. */
const LANES = 16;
const RETRY_MS = 10;
/** No part of a run takes longer. */
export const WITHIN_MS = 180_000;
const SOCKET_TIMEOUT_MS = 30_000;

export interface QueuesOptions {
  readonly queues: number;
  readonly payload_bytes: number;
}

/** Where a reader of a queue stands. */
export interface Position {
  readonly prev: bigint;
  readonly next: bigint;
}

export const NOWHERE: Position = { prev: NO_CURSOR, next: NO_CURSOR };

export class Queues {
  readonly #rpc = new RpcClient({ socket_timeout_ms: SOCKET_TIMEOUT_MS });
  readonly #client = new StoreClient(new MasterClient(this.#rpc));
  readonly #routes: readonly Route[];
  readonly #items: readonly Uint8Array[];
  /** By queue. */
  readonly #added: number[];

  constructor(cluster: LocalCluster, { queues, payload_bytes }: QueuesOptions) {
    const addrs = cluster.stores.map((_, store) => cluster.storeAddress(store));
    const numbers = Array.from({ length: queues }, (_, queue_id) => queue_id);
    this.#routes = numbers.map((queue_id) => ({ topic_id: TOPIC_ID, store_id: 1, queue_id, addrs }));
    this.#added = numbers.map(() => 0);
    const buffer = Buffer.alloc(payload_bytes, 'x');
    // Many keys: their items are handled at the same time.
    this.#items = Array.from({ length: 1_000 }, (_, key) =>
      encode('QItem', {
        buffer,
        consumer_group_ids: NO_CURSOR,
        pub_id: 1,
        meta: { topic_id: TOPIC_ID, handle_id: 1, pub_id: 1, uin: BigInt(key + 1) },
      }),
    );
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

  /** Adds at least so many items, to all queues in turn. */
  async add(items: number, items_per_add: number): Promise<void> {
    const adds = Math.ceil(items / items_per_add);
    let next = 0;
    const lane = async (): Promise<void> => {
      for (let add = next++; add < adds; add = next++) await this.addTo(add % this.count, items_per_add);
    };
    await Promise.all(Array.from({ length: LANES }, lane));
  }

  /** Adds items to one queue, again until a store takes them. */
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

  /** One Get, which acknowledges what came before `at`; null if there was no answer that counts. */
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

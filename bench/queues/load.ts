/** bench/queues/ holds the parts of the `queues` benchmark. This file starts a store and puts load on its queues. */
import type { LocalCluster } from '../../harness/local_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { BATCH_MESSAGES_MAX, LEASE_MS_MAX, RECEIVE_WAIT_MS_MAX } from '../../src/ts/protocol/queues/limits.js';
import type { GroupCounts } from '../../src/ts/store_client/queues/admin/admin_client.js';
import { QueueClient } from '../../src/ts/store_client/queues/queue_client.js';
import type { OutgoingMessage } from '../../src/ts/store_client/queues/sending/sender.js';
import { withCleanup } from '../common/cleanup.js';
import type { Options } from '../common/options.js';
import { type ItemCount, withProfiledCluster } from '../common/profile.js';
import { TOPIC_ID, WITHIN_MS } from '../common/queues.js';
import type { ClusterSpec } from '../common/servers.js';

/** The number of calls that a load keeps in flight. */
export const CALLERS = 16;
/** The size of a message's body. */
export const PAYLOAD_BYTES = 100;
/** A master lease that prevents elections when the load starves the stores of CPU time. */
export const LONG_MASTER_LEASE_MS = 5_000;
/** The options of every call. The long timeout lets a run survive a stall of the machine. */
export const CALL = { timeout_ms: WITHIN_MS };
/** The number of keys that the messages of `Load.cycle` use in turn. */
const KEYS = 10_000;

/** A running store and a client of it. */
export interface Store {
  readonly cluster: LocalCluster;
  readonly client: QueueClient;
  /** Counts the messages for `--profile`. */
  readonly profiled: ItemCount;
}

/** Calls `use` with a new store. With `profile`, it prints CPU profiles afterwards. */
export function withStore<T>(shape: ClusterSpec, use: (store: Store) => Promise<T>, profile = false): Promise<T> {
  return withProfiledCluster(profile, shape, (cluster, profiled) => {
    const addrs = cluster.stores.map((_, replica) => cluster.storeAddress(replica));
    const topology = { topic_id: TOPIC_ID, stores: [{ store_id: 1, addrs, scale: 100 }] };
    const client = new QueueClient({ topology: () => topology });
    return withCleanup(
      () => client.close(),
      () => use({ cluster, client, profiled }),
    );
  });
}

/** Multiplies a number of messages or queues by `--scale`. */
export function scaled(options: Options, count: number): number {
  return Math.ceil(count * options.number('scale'));
}

/** Splits `count` into batches, and runs `work` for each of them, with `CALLERS` batches in progress at once. */
export async function inBatches(
  count: number,
  batch: number,
  work: (size: number, first: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const callLoop = async (): Promise<void> => {
    while (next < count) {
      const first = next;
      next = Math.min(count, first + Math.min(batch, BATCH_MESSAGES_MAX));
      await work(next - first, first);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, callLoop));
}

/** Sends to and receives from one queue. Every failure throws, so that no figure includes failed calls. */
export class Load {
  readonly store: Store;
  readonly queue: string;
  /** The fields of a message for which the caller gives none. It gets the number of the message in this load. */
  fieldsOf: (number: number) => OutgoingMessage = sharedKey;
  readonly #body = Buffer.alloc(PAYLOAD_BYTES, 'x');
  #sent = 0;

  /** Creates a queue with the default settings, except that its leases outlast the benchmark. */
  static async create(store: Store, queue: string): Promise<Load> {
    await store.client.catalog.createQueue(queue, { lease_ms: LEASE_MS_MAX }, CALL);
    return new Load(store, queue);
  }

  private constructor(store: Store, queue: string) {
    this.store = store;
    this.queue = queue;
  }

  /** Sends messages in one call, and returns their ids. */
  async send(count: number, fieldsOf = this.fieldsOf): Promise<string[]> {
    const messages = Array.from({ length: count }, () => ({ body: this.#body, ...fieldsOf(this.#sent++) }));
    return (await this.store.client.send(this.queue, messages, CALL)).map((result) => {
      if (result.error !== undefined) throw result.error;
      return result.id;
    });
  }

  /** Leases and acknowledges `count` messages. */
  async #consume(count: number): Promise<void> {
    for (let left = count; left > 0; ) {
      const messages = await this.store.client.receive(this.queue, {
        max: left,
        wait_ms: RECEIVE_WAIT_MS_MAX,
        ...CALL,
      });
      assert(messages.length > 0, 'the messages that were sent can be received');
      left -= messages.length;
      const receipts = messages.map(({ receipt }) => receipt);
      for (const error of await this.store.client.leases.ack(this.queue, receipts, CALL)) if (error) throw error;
    }
  }

  /** Sends, receives and acknowledges `count` messages. The backlog of the queue keeps its size. */
  cycle(count: number, batch: number): Promise<void> {
    this.store.profiled.items += count;
    return inBatches(count, batch, async (size) => {
      await this.send(size);
      await this.#consume(size);
    });
  }

  /** Throws unless the store reports these counts, which shows that a row has measured what its name says. */
  async expect(expected: Partial<Pick<GroupCounts, 'ready' | 'in_flight' | 'delayed' | 'dead'>>): Promise<void> {
    const [group] = (await this.store.client.admin.stats(this.queue, CALL)).groups;
    for (const state of ['ready', 'in_flight', 'delayed', 'dead'] as const) {
      const [wanted, found] = [expected[state] ?? 0, group?.[state]];
      if (found !== wanted) throw new Error(`queue ${this.queue} has ${found} ${state} messages, not ${wanted}`);
    }
  }
}

function sharedKey(number: number): OutgoingMessage {
  return { key: `key-${number % KEYS}` };
}

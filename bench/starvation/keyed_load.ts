/** Keyed enqueues, a consumer and writes to the lock servers, all with default settings. */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import type * as phxqueue from '../../src/ts/index.js';
import { TOPIC_ID } from '../common/queues.js';

/** The public exports of a checkout. */
export type Sdk = typeof phxqueue;

/** Size of an item. It starts with its serial number. */
export const PAYLOAD_BYTES = 100;
const LOCK_WRITERS = 4;
const PAUSE_AFTER_FAILURE_MS = 50;
/** Acknowledged items count as lost once the consumer has received nothing for this long. */
const LOST_AFTER_MS = 30_000;
const POLL_MS = 100;

/** Drives the load and tracks every acknowledged item until the consumer has handled it. */
export class KeyedLoad {
  /** Duration of each successful enqueue. */
  readonly enqueue_ms: number[] = [];
  /** Number of failed calls, by kind of call and error code. */
  readonly failures = new Map<string, number>();
  readonly #sdk: Sdk;
  readonly #producer: phxqueue.Producer;
  readonly #locks: phxqueue.LockClient;
  readonly #consumer: phxqueue.Consumer;
  /** Serial numbers of the items that were sent, did not fail and were not handled yet. */
  readonly #unhandled = new Set<number>();
  #serial = 0;
  #handled_at_ms = 0;
  #closed = false;

  /** Connects the clients and starts the consumer. */
  static async open(sdk: Sdk, cluster: LocalCluster): Promise<KeyedLoad> {
    const { global_config_path } = cluster;
    const producer = await sdk.Producer.open({ global_config_path });
    return new KeyedLoad(sdk, cluster, producer, await sdk.LockClient.open({ global_config_path }));
  }

  private constructor(sdk: Sdk, cluster: LocalCluster, producer: phxqueue.Producer, locks: phxqueue.LockClient) {
    this.#sdk = sdk;
    this.#producer = producer;
    this.#locks = locks;
    this.#consumer = new sdk.Consumer({
      global_config_path: cluster.global_config_path,
      dead_letter_path: join(cluster.folder, 'data', 'dead_letters.jsonl'),
      handlers: {
        1: async ({ buffer }) => {
          this.#unhandled.delete(Buffer.from(buffer).readUInt32LE());
          this.#handled_at_ms = performance.now();
          return 'OK';
        },
      },
      log: () => undefined,
      ...cluster.consumerIdentity(0),
    });
    this.#consumer.start();
  }

  /** Keeps one enqueue in flight for each of `keys` ordering keys until `until_ms`, by `performance.now()`. */
  async run(keys: number, until_ms: number): Promise<void> {
    await Promise.all([
      ...Array.from({ length: keys }, (_, key) => this.#repeat('enqueue', until_ms, () => this.#enqueue(key))),
      ...Array.from({ length: LOCK_WRITERS }, (_, key) =>
        this.#repeat('lock', until_ms, () => this.#locks.set(`key ${key}`, 'value')),
      ),
    ]);
  }

  /** Waits for the consumer to catch up, and returns the number of acknowledged items that never arrived. */
  async countLost(): Promise<number> {
    this.#handled_at_ms = performance.now();
    while (this.#unhandled.size > 0 && performance.now() - this.#handled_at_ms < LOST_AFTER_MS) await delay(POLL_MS);
    return this.#unhandled.size;
  }

  /** Ends the load and closes the clients. */
  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all([this.#producer.close(), this.#locks.close(), this.#consumer.stop()]);
  }

  async #enqueue(key: number): Promise<void> {
    const serial = ++this.#serial;
    const buffer = Buffer.alloc(PAYLOAD_BYTES);
    buffer.writeUInt32LE(serial);
    this.#unhandled.add(serial);
    const began_ms = performance.now();
    try {
      await this.#producer.enqueue({ topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin: BigInt(key + 1), buffer });
    } catch (error) {
      this.#unhandled.delete(serial);
      throw error;
    }
    this.enqueue_ms.push(performance.now() - began_ms);
  }

  async #repeat(kind: string, until_ms: number, call: () => Promise<unknown>): Promise<void> {
    const { EnqueueError, LockError, retCodeName } = this.#sdk;
    while (!this.#closed && performance.now() < until_ms) {
      try {
        await call();
      } catch (error) {
        if (!(error instanceof EnqueueError || error instanceof LockError)) throw error;
        const name = `failed_${kind}_${retCodeName(error.ret)}`;
        this.failures.set(name, (this.failures.get(name) ?? 0) + 1);
        await delay(PAUSE_AFTER_FAILURE_MS);
      }
    }
  }
}

import type { LocalCluster } from '../../harness/local_cluster.js';
import type { Consumer } from '../../src/ts/consumer/consumer.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { TOPIC_ID } from './queues.js';
import { type ClusterSpec, consumerOf } from './servers.js';

/**
 * The cluster settings for a `Pipeline`. The consumer does not pause after a small Get, because latency matters here.
 */
export const PIPELINE_SPEC: ClusterSpec = { consumers: 1, queue_info: { sleep_us_on_get_size_too_small: 0 } };

/** The maximum number of items that are enqueued but not yet handled. The pipeline rejects further items. */
const UNHANDLED_MAX = 100_000;

/** Runs a producer and a consumer in this process, and tracks each item from `enqueue` to its handler. */
export class Pipeline {
  readonly #producer: Producer;
  readonly #consumer: Consumer;
  readonly #buffer: Buffer;
  /** The callbacks of the items that are not handled yet, by uin (the ordering key, which is unique here). */
  readonly #waiting = new Map<bigint, () => void>();
  #last_uin = 0n;

  /** Resolves once a first item has been handled, which proves that the consumer is running. */
  static async open(cluster: LocalCluster, payload_bytes: number): Promise<Pipeline> {
    const { global_config_path } = cluster;
    const producer = await Producer.open({ global_config_path });
    const pipeline = new Pipeline(cluster, producer, payload_bytes);
    await pipeline.pass();
    return pipeline;
  }

  private constructor(cluster: LocalCluster, producer: Producer, payload_bytes: number) {
    this.#producer = producer;
    this.#buffer = Buffer.alloc(payload_bytes, 'p');
    this.#consumer = consumerOf(cluster, {
      handlers: {
        1: async ({ uin }) => {
          this.#waiting.get(uin)?.();
          return 'OK';
        },
      },
    });
    this.#consumer.start();
  }

  /** Whether `pass` rejects new items because too many are in flight. */
  get is_full(): boolean {
    return this.#waiting.size >= UNHANDLED_MAX;
  }

  /**
   * Enqueues an item. Resolves to true once it is handled, or to false if it was rejected. `onAcknowledged` may be
   * called before or after the handler.
   */
  async pass(onAcknowledged?: () => void): Promise<boolean> {
    if (this.is_full) return false;
    this.#last_uin += 1n;
    const uin = this.#last_uin;
    const handled = new Promise<void>((resolve) => this.#waiting.set(uin, resolve));
    try {
      await this.#producer.enqueue(this.#itemOf(uin));
      onAcknowledged?.();
      await handled;
      return true;
    } catch (error) {
      if (error instanceof EnqueueError) return false;
      throw error;
    } finally {
      this.#waiting.delete(uin);
    }
  }

  /** Like `pass`, for `items` items in one call. Resolves to false if any item was rejected. */
  passBatch(items: number, onAcknowledged?: () => void): Promise<boolean> {
    return items === 1 ? this.pass(onAcknowledged) : this.#passSeveral(items, onAcknowledged);
  }

  async #passSeveral(items: number, onAcknowledged?: () => void): Promise<boolean> {
    if (this.is_full) return false;
    const uins = Array.from({ length: items }, () => ++this.#last_uin);
    const handled = uins.map((uin) => new Promise<void>((resolve) => this.#waiting.set(uin, resolve)));
    try {
      const results = await this.#producer.enqueueAll(uins.map((uin) => this.#itemOf(uin)));
      if (results.some(({ error }) => error !== undefined)) return false;
      onAcknowledged?.();
      await Promise.all(handled);
      return true;
    } catch (error) {
      if (error instanceof EnqueueError) return false;
      throw error;
    } finally {
      for (const uin of uins) this.#waiting.delete(uin);
    }
  }

  #itemOf(uin: bigint) {
    return { topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin, buffer: this.#buffer };
  }

  async close(): Promise<void> {
    await this.#producer.close();
    await this.#consumer.stop();
  }
}

/** Producer and consumer in this process: each item is followed until its handler is called. */
import { join } from 'node:path';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { Consumer } from '../../src/ts/consumer/consumer.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { TOPIC_ID } from './queues.js';
import type { Shape } from './servers.js';

/** What a deployment needs for a pipeline. A consumer does not rest after Gets that found few items: each item counts. */
export const PIPELINE_SHAPE: Shape = { consumers: 1, queue_info: { sleep_us_on_get_size_too_small: 0 } };

/** Items between producer and handlers; more are refused. */
const UNHANDLED_MAX = 100_000;

export class Pipeline {
  readonly #producer: Producer;
  readonly #consumer: Consumer;
  readonly #buffer: Buffer;
  /** By the keys of the items that were not handled yet. */
  readonly #waiting = new Map<bigint, () => void>();
  #last = 0n;

  /** Resolves when a first item was handled. */
  static async open(cluster: LocalCluster, payload_bytes: number): Promise<Pipeline> {
    const { global_config_path } = cluster;
    const producer = await Producer.open({ global_config_path });
    const pipeline = new Pipeline(cluster, producer, payload_bytes);
    // From then on the consumer is at work.
    await pipeline.pass();
    return pipeline;
  }

  private constructor(cluster: LocalCluster, producer: Producer, payload_bytes: number) {
    this.#producer = producer;
    this.#buffer = Buffer.alloc(payload_bytes, 'p');
    this.#consumer = new Consumer({
      global_config_path: cluster.global_config_path,
      ...cluster.consumerIdentity(0),
      dead_letter_path: join(cluster.folder, 'data', 'dead_letters.jsonl'),
      handlers: {
        1: async ({ uin }) => {
          this.#waiting.get(uin)?.();
          return 'OK';
        },
      },
      log: () => undefined,
    });
    this.#consumer.start();
  }

  /** Whether so many items are on their way that `pass` refuses more, without asking a store. */
  get is_full(): boolean {
    return this.#waiting.size >= UNHANDLED_MAX;
  }

  /** Enqueues an item; resolves when it was handled, to false if it was refused. `onAcknowledged` comes before, or after. */
  async pass(onAcknowledged?: () => void): Promise<boolean> {
    if (this.is_full) return false;
    this.#last += 1n;
    const uin = this.#last;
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

  /** The same for so many items in one call: resolves when all were handled, to false if any was refused. */
  passBatch(items: number, onAcknowledged?: () => void): Promise<boolean> {
    return items === 1 ? this.pass(onAcknowledged) : this.#passSeveral(items, onAcknowledged);
  }

  async #passSeveral(items: number, onAcknowledged?: () => void): Promise<boolean> {
    if (this.is_full) return false;
    const uins = Array.from({ length: items }, () => ++this.#last);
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

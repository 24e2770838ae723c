import { NameCheck, type NamesOf, timeoutOption } from '../common/option_check.js';
import { limitMs, TIMER_MS_MAX } from '../common/timers.js';
import {
  CLIENT_OPTIONS,
  type ClientOptions,
  connectTimeoutOf,
  findTopic,
  loadConfig,
  watchConfig,
} from '../config/client_config.js';
import type { GlobalConfig, TopicFiles } from '../config/global_config.js';
import type { ConfigState, ConfigWatch } from '../config/watch.js';
import type { Compressor } from '../protocol/compression.js';
import type { Codec } from '../protocol/content_codec.js';
import { RetCode } from '../protocol/ret_code.js';
import { RpcClient, SOCKET_TIMEOUT_MS } from '../rpc/client/client.js';
import { MasterClient } from '../rpc/client/master_client.js';
import { EnqueueError } from '../store_client/enqueue_error.js';
import { StoreClient } from '../store_client/store_client.js';
import { ContentEncoder } from './content.js';
import { producer_events } from './events.js';
import { type EnqueueItem, ITEM_FIELDS, type ItemFields, outgoing } from './item.js';
import { CallDeadline } from './send/call_deadline.js';
import type { EncodedItem, Placement, SendResult } from './send/pending.js';
import { Sender } from './send/sender.js';

/** Settings of a producer. */
export interface ProducerOptions extends ClientOptions {
  /** Name of the topic for items that name none. Default: the only topic, which the producer keeps if others are added. */
  readonly topic?: string;
  /** How long an enqueue may take altogether, in milliseconds; 0 or Infinity: no limit. Default 10,000. */
  readonly timeout_ms?: number;
  /**
   * How long an enqueue waits for a queue to have a master again, in milliseconds; nothing is enqueued meanwhile.
   * Default 5,000, which is longer than a failover takes. 0: not at all.
   */
  readonly failover_wait_ms?: number;
  /**
   * Sends items again of which nobody knows whether they were enqueued: fewer errors, but an item may come twice, and
   * its second copy behind later items of its key. Default false: the caller decides, see `EnqueueError`.
   */
  readonly retry_unknown?: boolean;
  /**
   * Numbers the items, so that a store takes each of them once however often it is sent: one of which nobody knows whether it was
   * enqueued is sent again, to the same queue, until `timeout_ms` is over. Default true. Stores of the C++ original do not look at
   * the numbers: from them such an item comes back as an error, see `retry_unknown`.
   */
  readonly idempotent?: boolean;
  /** Puts the `object` of items into bytes. Default: JSON. */
  readonly codec?: Codec<unknown>;
  /** Compresses the content of items that get smaller by it. Consumers have to know it. Default: none does. */
  readonly compressor?: Compressor;
  /** Contents of fewer bytes are not compressed. Default 256. */
  readonly compress_bytes_min?: number;
  /**
   * A store that failed so many times in a row is avoided, and tried again from time to time, where the topic lets retries switch
   * stores. Default 3; 0: no store is.
   */
  readonly store_failures_max?: number;
  /** How many items may be on their way at a time; more are refused. Default 100,000. */
  readonly pending_items_max?: number;
  /** How many bytes they may have together. Default 256 MiB. */
  readonly pending_bytes_max?: number;
  /** How long a store may take to answer, in milliseconds; 0 or Infinity: no limit. Default 5,000. */
  readonly socket_timeout_ms?: number;
  /** Connections to one replica; calls beyond that wait for one to be free. Default 128. */
  readonly connections_max?: number;
}

/** Limits of one call. */
export interface EnqueueOptions {
  readonly signal?: AbortSignal;
  /** In place of the producer's `timeout_ms`. */
  readonly timeout_ms?: number;
  /** When the call has to have ended, by the clock of this machine, in place of the producer's `timeout_ms`, too. */
  readonly deadline?: Date;
}

const PRODUCER_OPTIONS: NamesOf<ProducerOptions> = {
  topic: true,
  timeout_ms: true,
  failover_wait_ms: true,
  retry_unknown: true,
  idempotent: true,
  codec: true,
  compressor: true,
  compress_bytes_min: true,
  store_failures_max: true,
  pending_items_max: true,
  pending_bytes_max: true,
  socket_timeout_ms: true,
  connections_max: true,
  ...CLIENT_OPTIONS,
};
const ENQUEUE_OPTIONS: NamesOf<EnqueueOptions> = { signal: true, timeout_ms: true, deadline: true };

const NO_OPTIONS: EnqueueOptions = {};

const TIMEOUT_MS = 10_000;
const FAILOVER_WAIT_MS = 5_000;
const STORE_FAILURES_MAX = 3;
const PENDING_ITEMS_MAX = 100_000;
const PENDING_BYTES_MAX = 256 * 1024 * 1024;

/**
 * Puts items into queues. When `enqueue` resolves, the item is on the disks of a majority of the replicas.
 *
 * Items of one `uin` that are enqueued one after the other, each after the one before it was acknowledged, are
 * delivered in that order; so are those of one `enqueueAll`. Between calls that run at the same time there is no order.
 */
export class Producer {
  #config: GlobalConfig;
  #default_topic: TopicFiles | undefined;
  readonly #watch: ConfigWatch | undefined;
  readonly #options: ProducerOptions;
  readonly #timeout_ms: number;
  readonly #item_fields: NameCheck;
  readonly #enqueue_options: NameCheck;
  readonly #client: RpcClient;
  readonly #store_client: StoreClient;
  readonly #encoder: ContentEncoder;
  /** By topic_id. */
  readonly #senders = new Map<number, Sender>();
  readonly #pending_items_max: number;
  readonly #pending_bytes_max: number;
  /** The limits of the calls that run. */
  readonly #running = new Set<CallDeadline>();
  /** Of the last call that had none of its own. */
  #usual_limit: CallDeadline | null = null;
  /** When that was, by `Date.now()`. */
  #usual_ms = 0;
  #pending_items = 0;
  #pending_bytes = 0;
  #closed: Promise<void> | undefined;

  /** Loads the configuration; connects when there is something to send. Throws PhxError CONFIG. */
  constructor(options: ProducerOptions) {
    this.#options = options;
    this.#encoder = new ContentEncoder(options);
    const { onWarning, socket_timeout_ms, connections_max } = options;
    new NameCheck('Producer option', PRODUCER_OPTIONS, onWarning).check(options);
    this.#item_fields = new NameCheck('item field', ITEM_FIELDS, onWarning);
    this.#enqueue_options = new NameCheck('enqueue option', ENQUEUE_OPTIONS, onWarning);
    this.#timeout_ms = timeoutOption('timeout_ms', options.timeout_ms, TIMEOUT_MS, onWarning);
    this.#config = loadConfig(options);
    this.#default_topic = findTopic(this.#config, options.topic, undefined, 'producer');
    this.#pending_items_max = options.pending_items_max ?? PENDING_ITEMS_MAX;
    this.#pending_bytes_max = options.pending_bytes_max ?? PENDING_BYTES_MAX;
    this.#client = new RpcClient({
      connect_timeout_ms: connectTimeoutOf(options),
      socket_timeout_ms: timeoutOption('socket_timeout_ms', socket_timeout_ms, SOCKET_TIMEOUT_MS, onWarning),
      connections_max,
    });
    this.#store_client = new StoreClient(new MasterClient(this.#client));
    this.#watch = watchConfig(this.#config, options, (config) => this.#use(config));
  }

  /** As the constructor, for callers that want a promise which rejects. */
  static async open(options: ProducerOptions): Promise<Producer> {
    return new Producer(options);
  }

  /** When the configuration was loaded, and what became of changed files; null if they are not looked at. */
  get config_state(): ConfigState | null {
    return this.#watch?.state ?? null;
  }

  /** How many items are on their way. */
  get pending_items(): number {
    return this.#pending_items;
  }

  /** Puts one item into its queue; resolves to where it is. Throws EnqueueError. */
  enqueue(item: EnqueueItem, options: EnqueueOptions = NO_OPTIONS): Promise<Placement> {
    return new Promise((resolve) => {
      const now_ms = Date.now();
      const limit = this.#limitOf(options, now_ms);
      try {
        this.#item_fields.check(item);
        const topic = this.#topicOf(this.#topicIdOf(item));
        const encoded = outgoing(item, topic.topic, this.#encoder, now_ms);
        this.#begin(1, sizeOf(encoded, topic), limit);
        if (producer_events.enqueue.active) publishBegin(topic, [item], encoded.bytes.length);
        this.#senderOf(topic).sendOne(encoded, limit, resolve);
      } catch (error) {
        throw refused(error, 1);
      }
    });
  }

  /**
   * Puts items of one topic into their queues, in few requests; resolves to the result of each, in the same order. Some
   * may fail while others do not; of the items for one queue none is enqueued behind one that failed. Throws
   * EnqueueError, and nothing was sent, if one of the items is malformed or too large, if too many are on their way, or
   * after `close`.
   */
  async enqueueAll(items: readonly EnqueueItem[], options: EnqueueOptions = NO_OPTIONS): Promise<SendResult[]> {
    if (items.length === 0) return [];
    const now_ms = Date.now();
    const limit = this.#limitOf(options, now_ms);
    const { topic, encoded, bytes } = this.#beginAll(items, limit, now_ms);
    let failed = items.length;
    try {
      const results = await this.#senderOf(topic).send(encoded, limit);
      failed = results.filter(({ error }) => error !== undefined).length;
      return results;
    } finally {
      this.#end(topic.info.topic_id, items.length, bytes, limit, failed);
    }
  }

  /** Lets nothing wait for more items (`producer_batch_delay_time_ms`), and resolves when all calls have ended that run now. */
  async flush(): Promise<void> {
    const running = [...this.#running].map((limit) => limit.ended());
    // Calls that begin from now on are none of those.
    this.#usual_limit = null;
    for (const sender of this.#senders.values()) sender.flush();
    await Promise.all(running);
    // Those who called hear of it first.
    await new Promise((resolve) => setImmediate(resolve));
  }

  /**
   * Accepts nothing more, ends as `flush` does, and closes the connections. Takes no longer than the calls' own limits.
   */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    this.#watch?.close();
    await this.flush();
    await this.#client.close();
  }

  /** Items go where a changed configuration says from now on. Throws PhxError CONFIG, and nothing changes. */
  #use(config: GlobalConfig): void {
    const default_topic = findTopic(config, this.#options.topic, this.#default_topic, 'producer');
    this.#config = config;
    this.#default_topic = default_topic;
    for (const [topic_id, sender] of this.#senders) {
      const files = config.topicById(topic_id);
      // Items for a topic that is gone are refused before they come to its sender.
      if (files !== undefined) sender.use(files);
    }
  }

  #topicOf(topic_id: number | undefined): TopicFiles {
    if (topic_id === undefined) {
      throw new EnqueueError(RetCode.RANGE_TOPIC, 'topic is missing, and the configuration has several topics');
    }
    const topic = this.#config.topicById(topic_id);
    if (topic === undefined) {
      throw new EnqueueError(RetCode.RANGE_TOPIC, `${this.#config.file} has no topic with topic_id ${topic_id}`);
    }
    return topic;
  }

  #topicIdOf({ topic, topic_id }: ItemFields): number | undefined {
    if (topic === undefined) return topic_id ?? this.#default_topic?.info.topic_id;
    const named = this.#config.topicByName(topic)?.info.topic_id;
    if (named !== undefined && (topic_id ?? named) === named) return named;
    const what = named === undefined ? 'has no topic' : `has another topic_id than ${topic_id} for`;
    throw new EnqueueError(RetCode.RANGE_TOPIC, `${this.#config.file} ${what} ${JSON.stringify(topic)}`);
  }

  #senderOf(topic: TopicFiles): Sender {
    let sender = this.#senders.get(topic.info.topic_id);
    if (sender === undefined) {
      sender = new Sender(topic, this.#store_client, {
        failover_wait_ms: this.#options.failover_wait_ms ?? FAILOVER_WAIT_MS,
        retry_unknown: this.#options.retry_unknown ?? false,
        idempotent: this.#options.idempotent ?? true,
        store_failures_max: this.#options.store_failures_max ?? STORE_FAILURES_MAX,
        onLoneEnd: (bytes, limit, failed) => this.#end(topic.info.topic_id, 1, bytes, limit, failed ? 1 : 0),
      });
      this.#senders.set(topic.info.topic_id, sender);
    }
    return sender;
  }

  /** Encodes the items of a call and takes them in. Throws EnqueueError if they are not to be sent. */
  #beginAll(items: readonly EnqueueItem[], limit: CallDeadline, now_ms: number) {
    try {
      for (const item of items) this.#item_fields.check(item);
      const topic_ids = new Set(items.map((item) => this.#topicIdOf(item)));
      if (topic_ids.size > 1) throw new EnqueueError(RetCode.ARG, 'the items of one call must be of one topic');
      const [topic_id] = topic_ids;
      const topic = this.#topicOf(topic_id);
      const encoded = items.map((item) => outgoing(item, topic.topic, this.#encoder, now_ms));
      const bytes = encoded.reduce((sum, item) => sum + sizeOf(item, topic), 0);
      this.#begin(items.length, bytes, limit);
      if (producer_events.enqueue.active) publishBegin(topic, items, bytes);
      return { topic, encoded, bytes };
    } catch (error) {
      throw refused(error, items.length);
    }
  }

  /** Takes in a call whose items take so many bytes. Throws EnqueueError if too much is on its way. */
  #begin(items: number, bytes: number, limit: CallDeadline): void {
    if (this.#pending_items + items > this.#pending_items_max) {
      const message = `more than ${this.#pending_items_max} items on their way in this producer; try again later`;
      throw new EnqueueError(RetCode.PROPOSE_FAST_REJECT, message);
    }
    if (this.#pending_bytes + bytes > this.#pending_bytes_max) {
      const message = `more than ${this.#pending_bytes_max} bytes on their way in this producer; try again later`;
      throw new EnqueueError(RetCode.PROPOSE_FAST_REJECT, message);
    }
    this.#pending_items += items;
    this.#pending_bytes += bytes;
    limit.begin();
    this.#running.add(limit);
  }

  #end(topic_id: number, items: number, bytes: number, limit: CallDeadline, failed: number): void {
    this.#pending_items -= items;
    this.#pending_bytes -= bytes;
    if (limit.end()) this.#running.delete(limit);
    if (!producer_events.enqueue_end.active) return;
    const elapsed_ms = performance.now() - limit.began_ms;
    producer_events.enqueue_end.publish({ topic_id, items, failed, elapsed_ms });
  }

  /** Calls that begin in the same millisecond share their limit, if they have none of their own. Throws EnqueueError after `close`. */
  #limitOf(options: EnqueueOptions, now_ms: number): CallDeadline {
    if (this.#closed !== undefined) {
      throw new EnqueueError(RetCode.UNINIT, 'the producer is closed', { code: 'CLOSED' });
    }
    const is_usual = options === NO_OPTIONS;
    if (is_usual && this.#usual_limit !== null && this.#usual_ms === now_ms) return this.#usual_limit;
    this.#enqueue_options.check(options);
    const limit = new CallDeadline(timeoutOf(options, this.#timeout_ms), options.signal);
    if (is_usual) {
      this.#usual_limit = limit;
      this.#usual_ms = now_ms;
    }
    return limit;
  }
}

/** How long a call may take, in milliseconds: what comes first counts. */
function timeoutOf({ timeout_ms, deadline }: EnqueueOptions, usual_ms: number): number {
  // A caller may pass the rest of a time budget, so here 0 means that no time is left.
  const own_ms =
    timeout_ms === 0 ? 0 : limitMs(Number(timeout_ms ?? (deadline === undefined ? usual_ms : TIMER_MS_MAX)));
  if (Number.isNaN(own_ms)) throw new EnqueueError(RetCode.ARG, 'timeout_ms is not a number');
  if (deadline === undefined) return own_ms;
  const left_ms = deadline.getTime() - Date.now();
  if (Number.isNaN(left_ms)) throw new EnqueueError(RetCode.ARG, 'the deadline is not a time');
  return Math.min(own_ms, left_ms, TIMER_MS_MAX);
}

/** Bytes of an item. Throws EnqueueError SIZE_TOO_LARGE if they are more than a request may hold. */
function sizeOf({ bytes }: EncodedItem, { topic }: TopicFiles): number {
  const limit_bytes = topic.topic.items_byte_size_limit;
  if (bytes.length <= limit_bytes) return bytes.length;
  const message = `an item of ${bytes.length} bytes is above items_byte_size_limit, ${limit_bytes} bytes`;
  throw new EnqueueError(RetCode.SIZE_TOO_LARGE, message);
}

function publishBegin({ info }: TopicFiles, given: readonly EnqueueItem[], bytes: number): void {
  producer_events.enqueue.publish({ topic_id: info.topic_id, items: given.length, bytes, given });
}

/** Tells of a call that was refused. Returns its error. */
function refused(error: unknown, items: number): unknown {
  if (error instanceof EnqueueError) producer_events.refuse.publish({ items, ret: error.ret });
  return error;
}

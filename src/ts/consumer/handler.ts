import type { Codec } from '../protocol/content_codec.js';

/**
 * A handler's result for an item. `OK` and `IGNORE` complete the item. `ERROR`, like a thrown error, sends it along its
 * pub's retry chain, at the end of which it becomes a dead letter.
 */
export type HandlerResult = 'OK' | 'IGNORE' | 'ERROR';

/** An item as a handler receives it. The field names are those of the wire protocol. */
export interface ConsumedItem {
  /** The topic of the item. */
  readonly topic_id: number;
  /** Selects the handler. */
  readonly handle_id: number;
  /** The pub that the item was enqueued to. */
  readonly pub_id: number;
  /** The ordering key, or 0n if the item has none. */
  readonly uin: bigint;
  /** The item's content, already decompressed. */
  readonly buffer: Uint8Array;
  /** 0 for plain or decompressed content. Otherwise the producer's own code for how it encoded `buffer`. */
  readonly buffer_type: number;
  /** Metadata that the producer attached, like message headers. */
  readonly user_cookies: Readonly<Record<string, Uint8Array>>;
  /** The `client_id` that the producer set, or an empty string. */
  readonly client_id: string;
  /** Number of earlier deliveries that failed. */
  readonly count: number;
  /** The item's position in its queue, which increases with gaps. */
  readonly cursor_id: bigint;
  /** When the item was enqueued, in Unix milliseconds by the producer's clock. */
  readonly enqueued_at_ms: number;
}

/** The context that every handler receives: the source queue, the deadline and the log. */
export interface DeliveryContext {
  /** The topic of the queue. */
  readonly topic_id: number;
  /** The consumer group for which the handler runs. */
  readonly consumer_group_id: number;
  /** The store that holds the queue. */
  readonly store_id: number;
  /** The queue from which the items were fetched. */
  readonly queue_id: number;
  /**
   * The fencing token of the queue's lock, or 0n without a lock. Each new holder gets a higher token, so a downstream
   * system can reject writes whose token is lower than one that it has seen.
   */
  readonly fence_token: bigint;
  /** The handler's deadline in Unix milliseconds, or Infinity without a deadline. */
  readonly deadline_at_ms: number;
  /**
   * Fires at the deadline, and when a stopping consumer's `grace_ms` is over. If the handler outlasts its deadline by
   * more than `handler_grace_ms`, its item counts as failed, and its worker process is replaced.
   */
  readonly signal: AbortSignal;
  /** Writes a line to the consumer's log, at level info. */
  readonly log: (line: string) => void;
}

/** The context of a single-item handler. */
export interface HandlerContext extends DeliveryContext {
  /** The item's position in its queue, which increases with gaps. */
  readonly cursor_id: bigint;
  /** 1 for the first delivery, 2 for the first retry, and so on. A delivery during which the process crashed counts. */
  readonly attempt: number;
  /** Replaces the item's bytes for its retries. */
  readonly updateBuffer: (buffer: Uint8Array) => void;
}

/** The context of a batch handler. */
export interface BatchContext extends DeliveryContext {
  /** Replaces the bytes of the item at `index` for its retries. */
  readonly updateBuffer: (index: number, buffer: Uint8Array) => void;
}

/** Handles one item. Items with the same `uin` are handled one at a time, and other items concurrently. */
export type Handler = (item: ConsumedItem, context: HandlerContext) => Promise<HandlerResult>;

/**
 * Handles the items with its `handle_id` from one fetch, in order; there are at most `batch_limit`. Returns one result
 * for the whole batch, or one per item. A thrown error means `ERROR` for all items.
 */
export type BatchHandler = (
  items: readonly ConsumedItem[],
  context: BatchContext,
) => Promise<HandlerResult | readonly HandlerResult[]>;

/** Handlers by handle_id. */
export type Handlers = Readonly<Record<number, Handler>>;

/** Batch handlers by handle_id. */
export type BatchHandlers = Readonly<Record<number, BatchHandler>>;

/** The time limits of a handler call. */
export interface HandlerLimits {
  /** Time until the handler's signal fires, or 0 for no deadline. */
  readonly deadline_ms: number;
  /** Time after the deadline until a running handler counts as hung. */
  readonly grace_ms: number;
}

/** Wraps a handler of decoded objects as a `Handler`. An item that the codec cannot decode counts as `ERROR`. */
export function handlerOf<T>(
  codec: Pick<Codec<T>, 'decode'>,
  handle: (object: T, item: ConsumedItem, context: HandlerContext) => Promise<HandlerResult>,
): Handler {
  return async (item, context) => handle(codec.decode(item.buffer), item, context);
}

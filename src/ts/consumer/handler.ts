/**
 * What a handler says of an item. OK and IGNORE: it is done with. ERROR, like a thrown error: it is delivered again, as
 * its pub's retry chain says, or becomes a dead letter.
 */
export type HandlerResult = 'OK' | 'IGNORE' | 'ERROR';

/** An item as a handler gets it. Fields have the names that they have on the wire. */
export interface ConsumedItem {
  readonly topic_id: number;
  readonly handle_id: number;
  readonly pub_id: number;
  /** The ordering key; 0n means none. */
  readonly uin: bigint;
  readonly buffer: Uint8Array;
  /** 0 unless the producer says that it encoded the buffer in a way of its own; what was compressed is decompressed. */
  readonly buffer_type: number;
  /** What the producer gave beside the content. */
  readonly user_cookies: Readonly<Record<string, Uint8Array>>;
  readonly client_id: string;
  /** How often the item was delivered in vain before. */
  readonly count: number;
  /** The item's place in its queue. */
  readonly cursor_id: bigint;
  /** When the producer enqueued it, in milliseconds since 1970 by the producer's clock. */
  readonly enqueued_at_ms: number;
}

/** Where items are delivered, and for how long. */
export interface DeliveryContext {
  readonly topic_id: number;
  readonly consumer_group_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  /**
   * The token of the queue's lock, 0n without a lock. It rises from holder to holder: whatever the handler writes to can refuse
   * those that come with a lower one than it has seen.
   */
  readonly fence_token: bigint;
  /** When the handler has to be done, in milliseconds since 1970; Infinity without a deadline. */
  readonly deadline_at_ms: number;
  /**
   * Fires at the deadline, and when the consumer stops and will not wait any longer. A handler that goes on for longer
   * than the grace after its deadline counts as failed, and its process is replaced.
   */
  readonly signal: AbortSignal;
  /** Writes a line to the consumer's log. */
  readonly log: (line: string) => void;
}

/** Where and how an item is delivered. */
export interface HandlerContext extends DeliveryContext {
  /** The item's place in its queue. */
  readonly cursor_id: bigint;
  /** 1 for the first delivery, 2 for the first retry, and so on. A delivery that ended with the process counts too. */
  readonly attempt: number;
  /** Replaces the item's bytes for its retries. */
  readonly updateBuffer: (buffer: Uint8Array) => void;
}

/** Where and how several items are delivered together. */
export interface BatchContext extends DeliveryContext {
  /** Replaces the bytes of the item at `position` for its retries. */
  readonly updateBuffer: (position: number, buffer: Uint8Array) => void;
}

/** Handles one item. Items with the same `uin` come one after the other, others at the same time. */
export type Handler = (item: ConsumedItem, context: HandlerContext) => Promise<HandlerResult>;

/**
 * Handles all items of its handle_id that one fetch brought, in their order: at most `batch_limit`. Returns one result
 * for all, or one for each. A thrown error means ERROR for all of them.
 */
export type BatchHandler = (
  items: readonly ConsumedItem[],
  context: BatchContext,
) => Promise<HandlerResult | readonly HandlerResult[]>;

/** Handlers by handle_id. */
export type Handlers = Readonly<Record<number, Handler>>;

/** Batch handlers by handle_id. */
export type BatchHandlers = Readonly<Record<number, BatchHandler>>;

/** How long handlers may take. */
export interface HandlerLimits {
  /** Milliseconds until the signal of a handler fires; 0: never. */
  readonly deadline_ms: number;
  /** Milliseconds beyond the deadline until a handler that still runs counts as hung. */
  readonly grace_ms: number;
}

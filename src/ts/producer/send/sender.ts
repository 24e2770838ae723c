/**
 * Sending: batching (accumulator.ts), sequence numbers (sequences.ts) and retries (this file). There are two paths:
 *
 * - The fast path, `sendSingle`, makes the first attempt of a single item with as few allocations as possible.
 * - The slow path, `#sendWithRetries`, handles everything else: calls with several items, unusual single items, and
 *   single items whose first attempt failed.
 *
 * A sequence number is "settled" once it will never be sent again. An item is "pinned" to a queue if it, or an earlier
 * item of its call, may already be stored there: only that queue can deduplicate the retry.
 */
import { Backoff, type BackoffLimits } from '../../common/time/backoff.js';
import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { errorMessage } from '../../errors.js';
import { WIRE_CURSOR_NONE } from '../../protocol/limits.js';
import { RetCode } from '../../protocol/ret_code.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import type { AddedItems, StoreClient } from '../../store_client/store_client.js';
import { producer_events } from '../events.js';
import type { EncodedItem } from '../item.js';
import { CircuitBreaker } from '../routing/circuit_breaker.js';
import { type Destination, NO_STORES, Selector } from '../routing/selector.js';
import { Accumulator } from './accumulator.js';
import type { CallDeadline } from './call_deadline.js';
import { type AddLimits, type AppendResult, BatchEntry } from './open_batch.js';
import { type EnqueueResult, PendingItem, type SendResult } from './pending.js';
import { Sequences } from './sequences.js';
import { type Resolve, SingleSend } from './single_send.js';

/** Backoff between rounds of attempts, for example while a queue has no master. */
export const FAILOVER_BACKOFF: BackoffLimits = { first_ms: 20, longest_ms: 500 };

/** Options of a `Sender`. */
export interface SendOptions {
  /** How long to wait for a queue to have a master again, in milliseconds. */
  readonly failover_wait_ms: number;
  /** Whether to retry items that may already be stored, at the risk of duplicates. */
  readonly retry_unknown: boolean;
  /**
   * Whether items get sequence numbers. On a store that deduplicates, an item with an unknown outcome is then retried
   * on the same queue until the call's deadline.
   */
  readonly idempotent?: boolean;
  /** Consecutive failures after which a store is avoided, if retries may switch stores. 0 or undefined disables it. */
  readonly store_failures_max?: number;
  /** Called when a `sendSingle` call ends, before its caller resumes. */
  readonly onSingleEnd?: (item_bytes: number, deadline: CallDeadline, failed: boolean) => void;
}

/** A batch entry of the slow path, which settles a promise. */
class SlowPathEntry extends BatchEntry {
  readonly size: number;
  readonly #resolve: (result: AppendResult) => void;
  readonly #reject: (cause: unknown) => void;

  constructor(
    size: number,
    deadline: CallDeadline,
    resolve: (result: AppendResult) => void,
    reject: (cause: unknown) => void,
  ) {
    super(deadline);
    this.size = size;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  protected onEnd(result: AppendResult | null, cause: unknown): void {
    if (result === null) this.#reject(cause);
    else this.#resolve(result);
  }
}

/** The destination of a fast-path item, and the random routing key that was drawn for it. */
interface FastRoute {
  readonly pub_id: number;
  readonly key: number;
  readonly destination: Destination;
}

/** The items of one attempt that go to the same queue. */
interface QueueItems {
  readonly destination: Destination;
  readonly items: PendingItem[];
}

/**
 * Sends the items of one topic: chooses their queues, splits them into Adds, and retries where that is safe.
 *
 * A round is one attempt plus the topic's `producer_nretry_raw_add` retries, which may switch store and queue. If a
 * round fails for a transient reason, such as a change of master, another round follows after a backoff. Within a call,
 * an Add is sent to a queue only after the previous Add to that queue has succeeded.
 */
export class Sender {
  #selector: Selector;
  #files: TopicFiles;
  #limits: AddLimits;
  readonly #options: SendOptions;
  readonly #sequences: Sequences | null;
  readonly #breaker: CircuitBreaker;
  readonly #accumulator: Accumulator;
  /** The route of the latest single item without an ordering key. Further such items stick to it. */
  #sticky_route: FastRoute | null = null;
  /** How many items have used the sticky route. */
  #sticky_items = 0;

  constructor(files: TopicFiles, client: StoreClient, options: SendOptions) {
    this.#selector = new Selector(files);
    this.#files = files;
    this.#limits = limitsOf(files);
    this.#options = options;
    this.#sequences = options.idempotent === true ? new Sequences() : null;
    const { topic_id } = files.info;
    this.#breaker = new CircuitBreaker({ topic_id, failures_max: options.store_failures_max ?? 0 });
    this.#accumulator = new Accumulator(client, this.#sequences);
  }

  /** Applies a reloaded topic configuration. Items in flight use it from their next attempt. */
  use(files: TopicFiles): void {
    this.#files = files;
    this.#selector = new Selector(files);
    this.#limits = limitsOf(files);
    this.#sticky_route = null;
  }

  /** Sends items on the slow path and resolves to their results in the same order. */
  async send(items: readonly EncodedItem[], deadline: CallDeadline): Promise<SendResult[]> {
    // The whole call shares one random routing key, so that its items without an ordering key go to the same queue.
    const key = this.#selector.randomKey();
    const all = items.map((item) => new PendingItem(item, key));
    await this.#sendWithRetries(all, deadline, 0);
    return all.map((pending) => pending.result());
  }

  /** Sends one item, on the fast path if possible, and passes the outcome to `resolve`. */
  sendSingle(item: EncodedItem, deadline: CallDeadline, resolve: Resolve): void {
    const fast_route = this.#fastRoute(item, deadline);
    if (fast_route === null) {
      resolve(this.#sendSingleSlowly(new PendingItem(item, this.#selector.randomKey()), deadline, 0));
      return;
    }
    const { key, destination } = fast_route;
    const { route } = destination;
    const sequence = this.#sequences?.allocate(destination.key) ?? 0;
    const single = new SingleSend(item, key, destination, sequence, deadline, resolve, this.#onSingleEnd);
    this.#breaker.recordAttempt(route.store_id);
    this.#accumulator.append(destination.key, route, single, [single], this.#limits);
  }

  /**
   * Routes an item for the fast path, or returns null if it needs the slow path. While a batch is open, items without
   * an ordering key stick to one queue for up to `batch_limit` items. Spreading them over all queues would cost the
   * stores about a quarter more work.
   */
  #fastRoute(item: EncodedItem, deadline: CallDeadline): FastRoute | null {
    const { pub_id, uin, bytes, due = null } = item;
    if (bytes.length > this.#limits.bytes_max || deadline.may_expire_soon) return null;
    const last = this.#sticky_route;
    const is_sticky = uin === 0n && due === null;
    const joins =
      is_sticky &&
      last?.pub_id === pub_id &&
      this.#sticky_items < this.#limits.items_max &&
      !this.#breaker.has_failures;
    if (joins && this.#accumulator.canJoin(last.destination.key, bytes.length)) {
      this.#sticky_items += 1;
      return last;
    }
    const key = this.#selector.randomKey();
    try {
      const destination = this.#selector.choose(item, key, 0, NO_STORES, this.#snapshotBlocked());
      if (destination.drop_all) return null;
      const fast_route = { pub_id, key, destination };
      if (is_sticky) {
        this.#sticky_route = fast_route;
        this.#sticky_items = 1;
      }
      return fast_route;
    } catch {
      // The slow path hits the same error and reports it.
      return null;
    }
  }

  /** Ends a fast-path attempt. All items share this callback, which avoids a closure per item. */
  readonly #onSingleEnd = (single: SingleSend, result: AppendResult | null, cause: unknown): void => {
    const { destination, deadline, sequence, resolve } = single;
    const { store_id, queue_id } = destination.route;
    const cursor = result?.added.cursors[result.first];
    if (result !== null && cursor !== undefined && cursor !== WIRE_CURSOR_NONE) {
      this.#recordStoreReply(store_id, result.added);
      this.#accumulator.settle(destination.key, sequence);
      this.#options.onSingleEnd?.(single.length, deadline, false);
      resolve({ store_id, queue_id, cursor });
      return;
    }
    const pending = new PendingItem(single, single.key);
    pending.recordFirstAttempt(destination, sequence);
    if (result === null) this.#onAddFailure(destination, [pending], [], cause);
    else this.#onAddSuccess(destination, [pending], result);
    resolve(this.#sendSingleSlowly(pending, deadline, 1));
  };

  /** Continues a `sendSingle` call on the slow path. Throws EnqueueError. */
  async #sendSingleSlowly(pending: PendingItem, deadline: CallDeadline, attempt: number): Promise<EnqueueResult> {
    let failed = true;
    try {
      await this.#sendWithRetries([pending], deadline, attempt);
      const { placement, error } = pending.result();
      if (placement === undefined) throw error;
      failed = false;
      return placement;
    } finally {
      this.#options.onSingleEnd?.(pending.length, deadline, failed);
    }
  }

  /**
   * The slow path: sends items until each has succeeded or failed for good. `attempt` is the number of attempts already
   * made.
   */
  async #sendWithRetries(all: readonly PendingItem[], deadline: CallDeadline, attempt: number): Promise<void> {
    const wait_until_ms = performance.now() + this.#options.failover_wait_ms;
    try {
      const failed = await this.#runRound(this.#failTooLarge(all), deadline, attempt);
      if (failed.length > 0) await this.#retryRounds(failed, wait_until_ms, deadline);
    } finally {
      for (const pending of all) this.#settle(pending);
    }
  }

  /** Runs further rounds, with backoff, for the items that failed in the first round. */
  async #retryRounds(failed: readonly PendingItem[], wait_until_ms: number, deadline: CallDeadline): Promise<void> {
    const backoff = new Backoff(FAILOVER_BACKOFF);
    let remaining = failed;
    for (;;) {
      remaining = remaining.filter((pending) => this.#mayRetryLater(pending));
      const wait_ms = backoff.next();
      // Pinned items are retried even after `failover_wait_ms`, because only a retry can resolve their unknown outcome.
      if (performance.now() + wait_ms > wait_until_ms) remaining = remaining.filter((pending) => isPinned(pending));
      if (remaining.length === 0) return;
      await deadline.pause(wait_ms);
      if (deadline.expired) {
        for (const pending of remaining) pending.fail(deadline.error(false));
        return;
      }
      this.#publishRetry(remaining.length, 0);
      remaining = await this.#runRound(remaining, deadline);
    }
  }

  /** Sends lingering batches without waiting for more items. */
  flush(): void {
    this.#accumulator.flush();
  }

  #publishRetry(items: number, attempt: number): void {
    producer_events.retry.publish({ topic_id: this.#files.info.topic_id, items, attempt });
  }

  /** Fails the items that are too large for a request, and returns the others. */
  #failTooLarge(all: readonly PendingItem[]): readonly PendingItem[] {
    const limit_bytes = this.#limits.bytes_max;
    return all.filter((pending) => {
      const bytes = pending.length;
      if (bytes <= limit_bytes) return true;
      const message = `an item of ${bytes} bytes exceeds items_byte_size_limit, ${limit_bytes} bytes`;
      pending.fail(new EnqueueError(RetCode.SIZE_TOO_LARGE, message));
      return false;
    });
  }

  /** Runs one round, starting at `first_attempt`. Returns the items that failed. */
  async #runRound(
    items: readonly PendingItem[],
    deadline: CallDeadline,
    first_attempt = 0,
  ): Promise<readonly PendingItem[]> {
    if (first_attempt === 0) for (const pending of items) pending.tried = null;
    let remaining = first_attempt === 0 ? items : this.#toRetry(items, first_attempt, deadline);
    for (let attempt = first_attempt; remaining.length > 0; attempt += 1) {
      if (attempt > 0) this.#publishRetry(remaining.length, attempt);
      await Promise.all(this.#groupByQueue(remaining, attempt).map((group) => this.#sendToQueue(group, deadline)));
      remaining = this.#toRetry(remaining, attempt + 1, deadline);
    }
    return items.filter(({ error }) => error !== undefined);
  }

  /** Returns the items to retry in this round after `attempts` attempts. */
  #toRetry(items: readonly PendingItem[], attempts: number, deadline: CallDeadline): readonly PendingItem[] {
    if (attempts > this.#files.topic.topic.producer_nretry_raw_add) return [];
    return items.filter((pending) => this.#mayRetryNow(pending, deadline));
  }

  /** Groups items by destination, keeping their order. An item without a destination fails. */
  #groupByQueue(items: readonly PendingItem[], attempt: number): QueueItems[] {
    const groups = new Map<string, QueueItems>();
    const isBlocked = this.#snapshotBlocked();
    for (const pending of items) {
      const destination = this.#pinnedDestination(pending) ?? this.#choose(pending, attempt, isBlocked);
      if (destination === undefined) continue;
      const group = groups.get(destination.key);
      if (group === undefined) groups.set(destination.key, { destination, items: [pending] });
      else group.items.push(pending);
    }
    return [...groups.values()];
  }

  /** Takes a snapshot of the blocked stores, so that one attempt routes all items of a key alike. */
  #snapshotBlocked(): (store: StoreConfig) => boolean {
    if (!this.#breaker.has_failures) return neverBlocked;
    const blocked = this.#files.stores.filter(({ store_id }) => this.#breaker.isBlocked(store_id));
    return (store) => blocked.includes(store);
  }

  /** Chooses a destination. If there is none, fails the item and returns undefined. */
  #choose(pending: PendingItem, attempt: number, isBlocked: (store: StoreConfig) => boolean): Destination | undefined {
    const { pub_id, count, key, tried } = pending;
    try {
      const destination = this.#selector.choose(pending, key, attempt, tried ?? NO_STORES, isBlocked);
      if (this.#files.topic.topic.producer_nretry_raw_add > 0)
        pending.tried = (tried ?? new Set()).add(destination.store);
      return destination;
    } catch (error) {
      if (!(error instanceof EnqueueError)) throw error;
      pending.fail(error);
      const { topic_id } = this.#files.info;
      producer_events.select_fail.publish({ topic_id, pub_id, count, ret: error.ret });
      return undefined;
    }
  }

  /** Sends a queue's items one Add at a time. It stops at the first failure, so that later items cannot overtake. */
  async #sendToQueue({ destination, items }: QueueItems, deadline: CallDeadline): Promise<void> {
    const { topic_id, store_id, queue_id } = destination.route;
    if (destination.drop_all) {
      producer_events.drop.publish({ topic_id, queue_id, items: items.length });
      for (const pending of items) pending.succeed({ store_id, queue_id, cursor: WIRE_CURSOR_NONE });
      return;
    }
    const chunks = this.#split(items);
    this.#breaker.recordAttempt(store_id);
    for (const [n, chunk] of chunks.entries()) {
      try {
        this.#onAddSuccess(destination, chunk, await this.#add(destination, chunk, deadline));
      } catch (error) {
        this.#onAddFailure(destination, chunk, chunks.slice(n + 1).flat(), error);
        return;
      }
    }
  }

  /** Records a successful Add, whose items were stored by this attempt or an earlier one. */
  #onAddSuccess(
    { route: { store_id, queue_id } }: Destination,
    chunk: readonly PendingItem[],
    { added, first }: AppendResult,
  ): void {
    this.#recordStoreReply(store_id, added);
    let index = first;
    for (const pending of chunk) {
      const cursor = added.cursors[index] ?? WIRE_CURSOR_NONE;
      index += 1;
      if (cursor === WIRE_CURSOR_NONE && pending.due === null) pending.failAsForgotten();
      else pending.succeed({ store_id, queue_id, cursor });
      // Settle now: the accumulator may hold back a later Add of this call until this number is settled.
      this.#settle(pending);
    }
  }

  #recordStoreReply(store_id: number, added: AddedItems): void {
    this.#breaker.recordSuccess(store_id);
    if (added.sequenced) this.#sequences?.deduplicating_stores.add(store_id);
  }

  /** Fails the items of an Add, and the `later` items for the same queue, which were not sent. */
  #onAddFailure(
    destination: Destination,
    chunk: readonly PendingItem[],
    later: readonly PendingItem[],
    cause: unknown,
  ): void {
    const error = cause instanceof EnqueueError ? cause : unexpectedError(cause);
    const { store_id } = destination.route;
    this.#breaker.recordFailure(store_id, error);
    for (const pending of chunk) {
      pending.fail(error);
      // An item that was certainly not stored gets a new number on retry, so settle its old number, which could
      // otherwise hold back later batches.
      if (!pending.maybe_stored) this.#settle(pending);
    }
    for (const pending of later) pending.fail(blockedError(error), error);
    if (error.outcome_unknown && this.#sequences?.deduplicating_stores.has(store_id) === true) {
      // Retry on the same queue, which can deduplicate and may have a new master by then. With `retry_unknown` the
      // caller accepts duplicates, so unpin the item after one such retry instead of waiting for a hung store.
      const { retry_unknown } = this.#options;
      for (const pending of [...chunk, ...later]) {
        pending.pinned = retry_unknown && pending.pinned !== undefined ? undefined : destination;
      }
    }
  }

  /** Splits items into Adds within the topic's limits. Delayed and immediate items never share an Add. */
  #split(items: readonly PendingItem[]): PendingItem[][] {
    const { batch_limit, items_byte_size_limit } = this.#files.topic.topic;
    const chunks: PendingItem[][] = [];
    let chunk: PendingItem[] = [];
    let chunk_bytes = 0;
    for (const pending of items) {
      const { length } = pending;
      const is_full = chunk.length === batch_limit || chunk_bytes + length > items_byte_size_limit;
      const [first] = chunk;
      if (first !== undefined && (is_full || (first.due === null) !== (pending.due === null))) {
        chunks.push(chunk);
        chunk = [];
        chunk_bytes = 0;
      }
      chunk.push(pending);
      chunk_bytes += length;
    }
    chunks.push(chunk);
    return chunks;
  }

  /** Sends items in one Add, which other calls may share. Throws EnqueueError. */
  #add({ route, key }: Destination, chunk: readonly PendingItem[], deadline: CallDeadline): Promise<AppendResult> {
    if (deadline.expired) throw deadline.error(false);
    for (const pending of chunk) this.#assignSequence(pending, key);
    return new Promise((resolve, reject) => {
      this.#accumulator.append(
        key,
        route,
        new SlowPathEntry(chunk.length, deadline, resolve, reject),
        chunk,
        this.#limits,
      );
    });
  }

  /** Assigns a sequence number. An item keeps its number for as long as it may be stored in this queue. */
  #assignSequence(pending: PendingItem, key: string): void {
    if (this.#sequences === null || pending.sequence_route === key) return;
    this.#settle(pending);
    pending.sequence = this.#sequences.allocate(key);
    pending.sequence_route = key;
  }

  #settle(pending: PendingItem): void {
    if (pending.sequence === 0) return;
    this.#accumulator.settle(pending.sequence_route, pending.sequence);
    pending.sequence = 0;
    pending.sequence_route = '';
  }

  /** Returns the destination that an item is pinned to, with the store's current addresses. */
  #pinnedDestination({ pinned }: PendingItem): Destination | undefined {
    if (pinned === undefined) return undefined;
    const addrs = this.#files.stores.find(({ store_id }) => store_id === pinned.route.store_id)?.addrs;
    return addrs === undefined ? pinned : { ...pinned, route: { ...pinned.route, addrs } };
  }

  /** Whether to retry an item immediately, within the current round. */
  #mayRetryNow(pending: PendingItem, deadline: CallDeadline): boolean {
    const { root_error: error, final } = pending;
    if (error === undefined || final || deadline.expired) return false;
    if (error.outcome_unknown) return this.#options.retry_unknown || isPinned(pending);
    return error.transient || error.ret < 0;
  }

  /** Whether to retry an item in another round, after a backoff. */
  #mayRetryLater(pending: PendingItem): boolean {
    const { root_error: error, final } = pending;
    if (error === undefined || final) return false;
    if (error.outcome_unknown) return this.#options.retry_unknown || isPinned(pending);
    return error.transient || (error.retryable && isPinned(pending));
  }
}

function neverBlocked(): boolean {
  return false;
}

function limitsOf({ topic }: TopicFiles): AddLimits {
  const { batch_limit, items_byte_size_limit, producer_batch_delay_time_ms } = topic.topic;
  return { items_max: batch_limit, bytes_max: items_byte_size_limit, delay_ms: producer_batch_delay_time_ms };
}

/** Whether the item is pinned to a queue that deduplicates it, which makes a retry safe. */
function isPinned({ pinned }: PendingItem): boolean {
  return pinned !== undefined;
}

/** Wraps an unexpected exception, so that a bug fails only the affected items. */
function unexpectedError(cause: unknown): EnqueueError {
  const message = `unexpected: ${errorMessage(cause)}`;
  return new EnqueueError(RetCode.UNEXPECTED, message, { outcome_unknown: true, cause });
}

/** Makes the error for items that were not sent because an earlier Add to their queue failed. */
function blockedError(error: EnqueueError): EnqueueError {
  const message = `not sent, because an earlier item for the same queue failed: ${error.message}`;
  return new EnqueueError(error.ret, message, { code: error.code, cause: error });
}

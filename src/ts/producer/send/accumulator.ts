/**
 * Batches the items of one topic and decides when to send them.
 *
 * By default there is no linger timer. An item is sent at once if its master is idle. Items that arrive while a request
 * is in flight accumulate, and are sent when the reply arrives. The items for one queue form one Add, and Adds with the
 * same master share one AddMany request if the master supports it.
 *
 * A batch waits longer in two cases:
 * - The topic sets `producer_batch_delay_time_ms` and the batch is less than half full.
 * - It is parked: its sequence numbers are too far ahead of an unsettled item, one that may still be retried. Sending
 *   it could make the store forget that item's number, which deduplication needs (see sequences.ts).
 */
import { setMaxListeners } from 'node:events';
import type { Amount } from '../../common/throttling/flow_control.js';
import { assert } from '../../errors.js';
import { ADDS_MAX } from '../../protocol/limits.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { Due } from '../../store_client/add_body.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import {
  type AddedItems,
  type OneAdd,
  type Route,
  routeKey,
  type StoreClient,
} from '../../store_client/store_client.js';
import {
  type AddLimits,
  type BatchEntry,
  type BatchItem,
  OpenBatch,
  REQUEST_ITEMS_MAX,
  SendQueue,
} from './open_batch.js';
import type { Sequences } from './sequences.js';

/**
 * With this many items a request is sent before the previous reply arrives, which keeps the store busy. Smaller
 * requests wait, because merging them saves CPU on both sides.
 */
const PIPELINE_ITEMS_MIN = 200;
/** The same for large items. Without it, the store would idle while the next request is built and sent. */
const PIPELINE_BYTES_MIN = 512 * 1024;
/**
 * After this time a request counts as slow and stops holding back others. It may be stuck, or the server may be far
 * away.
 */
const SLOW_REQUEST_MS = 50;
/**
 * Maximum number of slow requests per send queue (the batches that wait for one master). At the limit nothing more is
 * sent.
 */
const SLOW_REQUESTS_MAX = 8;
/** Maximum number of requests in flight per send queue, not counting slow ones. */
const REQUESTS_MAX = 2;

/** Collects items into batches and sends them. The caller must bound the number of waiting items. */
export class Accumulator {
  readonly #client: StoreClient;
  readonly #sequences: Sequences | null;
  /** The newest unsent batch of each queue. Delayed items have a batch of their own. */
  readonly #open = new Map<string, OpenBatch>();
  readonly #send_queues = new Map<string, SendQueue>();
  /** The send queues to dispatch at the end of the current tick. */
  readonly #scheduled = new Set<SendQueue>();
  /** By route key: batches that are parked until lower sequence numbers are settled. */
  readonly #parked = new Map<string, OpenBatch[]>();
  /**
   * Controllers of finished requests, for reuse: on Node.js 20 each new AbortSignal is costly, because it creates three
   * hidden classes in V8. The pool never exceeds the peak number of requests in flight.
   */
  readonly #spare_controllers: AbortController[] = [];
  /** The time limit of the latest call, which a new send queue takes for the usual one. */
  #timeout_ms = 0;
  /** Whether a master has supported AddMany. Otherwise a send queue for each queue is the usual case. */
  #has_known_master = false;

  /** `sequences` is null if the producer is not idempotent. */
  constructor(client: StoreClient, sequences: Sequences | null) {
    this.#client = client;
    this.#sequences = sequences;
  }

  /** Batches items for a queue and reports the result to `entry`. Either all of the items are delayed or none is. */
  append(route_key: string, route: Route, entry: BatchEntry, items: readonly BatchItem[], limits: AddLimits): void {
    const key = items[0]?.due === null ? route_key : `${route_key}:delayed`;
    let bytes = 0;
    for (const { length } of items) bytes += length;
    // These items may be the retry that the parked batches wait for, and may join a parked batch. Recheck the parked
    // batches, or the retry would wait for itself.
    if (this.#parked.size > 0) this.#unpark(route_key);
    this.#timeout_ms = entry.deadline.timeout_ms;
    const batch = this.#batchFor(key, route, items.length, bytes, limits);
    if (!batch.send_queue.flow.admit(items.length, this.#timeout_ms)) {
      const problem = `store ${route.store_id} cannot take the earlier items and this one within ${this.#timeout_ms} ms`;
      entry.fail(new EnqueueError(RetCode.PROPOSE_FAST_REJECT, `${problem}; try again later`));
      return;
    }
    batch.put(entry, items, bytes);
    if (!batch.ready && batch.half_full) this.#markReady(batch);
    const { send_queue } = batch;
    send_queue.items += items.length;
    send_queue.bytes += bytes;
    if (send_queue.items >= REQUEST_ITEMS_MAX && maySend(send_queue)) this.#sendNext(send_queue);
  }

  /**
   * Whether the queue has an open batch with capacity for an item of this size. Returns false if slow requests block
   * that batch, so that items without a key go to another queue.
   */
  canJoin(route_key: string, bytes: number): boolean {
    const open = this.#open.get(route_key);
    return open !== undefined && open.send_queue.slow_requests < SLOW_REQUESTS_MAX && open.hasCapacity(1, bytes);
  }

  /** Marks a sequence number as never to be sent again, which may release parked batches. */
  settle(route_key: string, sequence: number): void {
    this.#sequences?.settle(route_key, sequence);
    if (this.#parked.size > 0) this.#unpark(route_key);
  }

  /** Ends the linger time of all open batches. */
  flush(): void {
    for (const batch of this.#open.values()) this.#markReady(batch);
  }

  #batchFor(key: string, route: Route, items: number, bytes: number, limits: AddLimits): OpenBatch {
    const open = this.#open.get(key);
    if (open?.hasCapacity(items, bytes)) return open;
    if (open !== undefined) this.#markReady(open);
    const batch = new OpenBatch(key, route, limits, this.#sendQueueOf(key, route));
    this.#open.set(key, batch);
    if (!batch.ready) batch.linger_timer = setTimeout(() => this.#markReady(batch), limits.delay_ms);
    this.#enqueue(batch, batch.send_queue);
    return batch;
  }

  #markReady(batch: OpenBatch): void {
    if (batch.ready) return;
    clearTimeout(batch.linger_timer);
    batch.ready = true;
    this.#schedule(batch.send_queue);
  }

  #enqueue(batch: OpenBatch, send_queue: SendQueue): void {
    batch.send_queue = send_queue;
    send_queue.items += batch.items.length;
    send_queue.bytes += batch.bytes;
    send_queue.waiting.push(batch);
    this.#schedule(send_queue);
  }

  /** Returns the send queue for a batch, based on the currently known master. */
  #sendQueueOf(key: string, route: Route): SendQueue {
    const master = this.#client.masterForAddMany(routeKey(route));
    const queue_key = master === null ? key : `${master.ip}:${master.port}`;
    let send_queue = this.#send_queues.get(queue_key);
    if (send_queue === undefined) {
      if (master !== null) this.#has_known_master = true;
      // While a master is lost, each of its queues has a window. Together they must not flood it.
      const first_bytes_max = master === null && this.#has_known_master ? 0 : Number.POSITIVE_INFINITY;
      send_queue = new SendQueue(queue_key, master, this.#timeout_ms, first_bytes_max);
      this.#send_queues.set(queue_key, send_queue);
    }
    return send_queue;
  }

  #schedule(send_queue: SendQueue): void {
    if (this.#scheduled.size === 0) {
      // Run after all pending promise continuations, so that callers resumed by one reply share the next request.
      queueMicrotask(() => process.nextTick(() => this.#dispatch()));
    }
    this.#scheduled.add(send_queue);
  }

  #dispatch(): void {
    const send_queues = [...this.#scheduled];
    this.#scheduled.clear();
    for (const send_queue of send_queues) {
      while (maySend(send_queue) && this.#sendNext(send_queue)) {
        // The condition does the sending.
      }
      if (send_queue.requests + send_queue.slow_requests === 0 && send_queue.waiting.length === 0)
        this.#send_queues.delete(send_queue.key);
    }
  }

  /** Sends one request. Returns false if no batch was ready. */
  #sendNext(send_queue: SendQueue): boolean {
    dropNearlyExpired(send_queue);
    const batches = this.#take(send_queue);
    if (batches.length > 0) void this.#send(send_queue, batches);
    return batches.length > 0;
  }

  /** Removes and returns the batches for the next request, which may be none. */
  #take(send_queue: SendQueue): OpenBatch[] {
    const batches: OpenBatch[] = [];
    const batches_max = send_queue.master === null ? 1 : ADDS_MAX;
    const { waiting } = send_queue;
    const { room_bytes } = send_queue.flow;
    send_queue.waiting = [];
    send_queue.items = 0;
    send_queue.bytes = 0;
    let items = 0;
    let bytes = 0;
    let is_full = false;
    for (const batch of waiting) {
      const bytes_max = Math.min(batch.limits.bytes_max, room_bytes);
      is_full ||= batches.length > 0 && (bytes + batch.bytes > bytes_max || items >= REQUEST_ITEMS_MAX);
      if (batch.entries.length === 0) {
        // All of its calls have expired.
        this.#seal(batch);
        batch.close();
      } else if (is_full || !batch.ready) {
        send_queue.waiting.push(batch);
        send_queue.items += batch.items.length;
        send_queue.bytes += batch.bytes;
      } else if (this.#isAhead(batch)) {
        this.#park(batch);
      } else if (this.#keepOrMove(batch, send_queue)) {
        this.#seal(batch);
        batches.push(batch);
        items += batch.items.length;
        bytes += batch.bytes;
        is_full = batches.length === batches_max;
      }
    }
    return batches;
  }

  /** Whether sending this batch could make the store forget the sequence numbers of items that may still be retried. */
  #isAhead({ route, items }: OpenBatch): boolean {
    const sequences = this.#sequences;
    return sequences?.deduplicating_stores.has(route.store_id) === true && sequences.areAhead(routeKey(route), items);
  }

  #park(batch: OpenBatch): void {
    const key = routeKey(batch.route);
    const parked = this.#parked.get(key);
    if (parked === undefined) this.#parked.set(key, [batch]);
    else parked.push(batch);
  }

  /** Moves the parked batches of a queue back to their send queue, to be checked again. */
  #unpark(route_key: string): void {
    const parked = this.#parked.get(route_key);
    if (parked === undefined) return;
    this.#parked.delete(route_key);
    for (const batch of parked) this.#enqueue(batch, this.#sendQueueOf(batch.key, batch.route));
  }

  /** Returns true if the batch is in the right send queue. If its master has changed, moves it and returns false. */
  #keepOrMove(batch: OpenBatch, send_queue: SendQueue): boolean {
    const current = this.#sendQueueOf(batch.key, batch.route);
    if (current === send_queue) return true;
    current.flow.inherit(send_queue.flow);
    this.#enqueue(batch, current);
    return false;
  }

  /** Stops a batch from accepting more items. */
  #seal(batch: OpenBatch): void {
    clearTimeout(batch.linger_timer);
    if (this.#open.get(batch.key) === batch) this.#open.delete(batch.key);
  }

  async #send(send_queue: SendQueue, batches: readonly OpenBatch[]): Promise<void> {
    const done = this.#trackRequest(send_queue);
    const sent = amountOf(batches);
    const flight = send_queue.flow.begin(sent);
    const request = { controller: this.#spare_controllers.pop() ?? new AbortController(), entries: 0 };
    const { signal } = request.controller;
    // Each Add that falls back to a request of its own listens to this signal, so lift the listener limit.
    setMaxListeners(0, signal);
    const adds = batches.map((batch) => {
      request.entries += batch.entries.length;
      batch.request = request;
      return this.#toAdd(batch.route, batch.items);
    });
    const added =
      send_queue.master === null || adds.length === 1
        ? adds.map(({ route, items, options }) => this.#client.add(route, items, { signal, ...options }))
        : this.#client.addMany(send_queue.master, adds, signal);
    const are_stored = await Promise.all(batches.map((batch, index) => this.#complete(batch, added[index], signal)));
    send_queue.flow.end(flight, sent.items, amountOf(batches.filter((_, index) => are_stored[index])));
    for (const batch of batches) batch.close();
    if (!signal.aborted) this.#spare_controllers.push(request.controller);
    done();
  }

  /** Counts a request as in flight. Returns the function to call when it ends. */
  #trackRequest(send_queue: SendQueue): () => void {
    let is_slow = false;
    send_queue.requests += 1;
    const timer = setTimeout(() => {
      is_slow = true;
      send_queue.requests -= 1;
      send_queue.slow_requests += 1;
      this.#schedule(send_queue);
    }, SLOW_REQUEST_MS);
    return () => {
      clearTimeout(timer);
      if (is_slow) send_queue.slow_requests -= 1;
      else send_queue.requests -= 1;
      this.#schedule(send_queue);
    };
  }

  /** Reports the result of an Add to each entry of its batch, and resolves to whether the Add has succeeded. */
  async #complete(batch: OpenBatch, reply: Promise<AddedItems> | undefined, signal: AbortSignal): Promise<boolean> {
    const { entries } = batch;
    try {
      const added = await reply;
      assert(added !== undefined, 'every Add must have a result');
      let first = 0;
      for (const entry of entries) {
        entry.succeed(added, first);
        first += entry.size;
      }
      return true;
    } catch (cause) {
      if (entries.length > 1 && isPermanentRejection(cause)) await this.#sendEach(batch, signal);
      else for (const entry of entries) entry.fail(cause);
      return false;
    }
  }

  /** Resends each entry of a rejected batch separately, so that one caller's invalid item does not fail the others. */
  async #sendEach(batch: OpenBatch, signal: AbortSignal): Promise<void> {
    const { route, entries } = batch;
    for (const entry of entries) {
      if (entry.done) continue;
      const { items, options } = this.#toAdd(route, batch.itemsOf(entry));
      try {
        entry.succeed(await this.#client.add(route, items, { signal, ...options }), 0);
      } catch (cause) {
        entry.fail(cause);
      }
    }
  }

  #toAdd(route: Route, sent: readonly BatchItem[]): OneAdd {
    const items: Uint8Array[] = [];
    const numbers: number[] = [];
    const due: Due[] = [];
    for (const item of sent) {
      items.push(item.bytes);
      numbers.push(item.sequence);
      if (item.due !== null) due.push(item.due);
    }
    const sequencing = this.#sequences?.sequencing(routeKey(route), numbers) ?? null;
    return { route, items, options: { sequencing, due: due.length === 0 ? null : due } };
  }
}

/** Items that are almost out of time make room for later ones. Without those, they may as well try. */
function dropNearlyExpired({ waiting, flow: { needed_ms } }: SendQueue): void {
  if (needed_ms === 0) return;
  const now_ms = performance.now();
  const latest = waiting.findLast(({ entries }) => entries.length > 0)?.entries.at(-1);
  if (latest === undefined || latest.deadline.until_ms <= now_ms + needed_ms) return;
  for (const batch of waiting) batch.dropDueBy(now_ms + needed_ms, now_ms);
}

function amountOf(batches: readonly OpenBatch[]): Amount {
  const amount = { items: 0, bytes: 0 };
  for (const { items, bytes } of batches) {
    amount.items += items.length;
    amount.bytes += bytes;
  }
  return amount;
}

function maySend({ requests, slow_requests, items, bytes, flow }: SendQueue): boolean {
  if (flow.room_bytes <= 0) return false;
  const is_large = items >= PIPELINE_ITEMS_MIN || bytes >= PIPELINE_BYTES_MIN;
  return slow_requests < SLOW_REQUESTS_MAX && (requests === 0 || (requests < REQUESTS_MAX && is_large));
}

/** Whether the store stored nothing and a retry would fail in the same way. */
function isPermanentRejection(cause: unknown): boolean {
  return cause instanceof EnqueueError && !cause.outcome_unknown && !cause.retryable && !cause.transient;
}

/**
 * Tells the waiting receives of one lease group at which partitions to lease. It learns that from *watches*: long polls
 * that report a partition's ready messages, and lease nothing (docs/internals/delivery.md#watches).
 *
 * Normally a receive calls `next` and waits. The first one starts a watch at every replica of the queue's stores, and
 * later ones use the same watches. When a watch reports messages, the longest-waiting receive is woken with the partition
 * of the highest priority. Partitions of equal priority take turns. The reported count is reduced by what that receive
 * may lease, and any rest wakes the next one. While workers are idle, each gets only an even *allotment* of a burst.
 *
 * The watch at one replica, which is an entry of `#watching` unless it is absent:
 *
 * | State   | Event                                                                              | Next state |
 * |---------|------------------------------------------------------------------------------------|------------|
 * | absent  | A receive waits and no messages are known, or a refresh is due under a backlog     | polling    |
 * | polling | The replica replies                                                                | absent     |
 * |         | The call fails                                                                     | pausing    |
 * | pausing | `RETRY_MS` have passed                                                             | absent     |
 * | any     | The partitions to watch or the idle workers have changed, or channels open         | absent     |
 */
import { setMaxListeners } from 'node:events';
import { sleep } from '../../../common/time/environment.js';
import { PhxError } from '../../../errors.js';
import {
  type Addr,
  decode,
  encode,
  type LeaseResponse,
  type PartitionAddress,
  type WatchResponse,
} from '../../../protocol/messages.js';
import { DEFAULT_PRIORITY, IDLE_WAIT_MS } from '../../../protocol/queues/limits.js';
import { isSameAddress } from '../../../protocol/queues/placement.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { RpcClient } from '../../../rpc/client/client.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import type { QueueConnection } from '../connection/connection.js';
import { CreditSplit, type Portion, type Ready } from './credit_split.js';
import { IdleReceives } from './idle_receives.js';

/** The duration of one watch, and the extra time after which an unanswered one counts as failed. */
const WATCH_MS = 30_000;
const WATCH_GRACE_MS = 5_000;
/** The pause after a watch has failed. */
const RETRY_MS = 250;
/** While some partitions have a backlog, the replicas are asked this often about the others. */
const REFRESH_MS = 100;
/** The watches are renewed once the idle workers exceed their announced number by this factor. */
const RECOUNT_FACTOR = 1.5;

/** One receive that waits for messages. */
export interface Wait {
  /** The most messages that it will lease. */
  readonly max: number;
  /** See `ReceiveOptions.per_key`. */
  readonly per_key: number;
  /** Whether its worker is expected back at once if it gets fewer than `max`. A poller first handles its batch. */
  readonly asks_again: boolean;
  /** When it began and when it ends, by the monotonic clock. */
  readonly since_ms: number;
  readonly until_ms: number;
  readonly signal: AbortSignal | undefined;
  /** See `ReceiveOptions.master_wait_ms`. */
  readonly master_wait_ms?: number | undefined;
  /** See `ReceiveOptions.joins_partitions`. */
  readonly joins_partitions: boolean;
}

interface Report extends Ready {
  /** Whether the partition's further messages are meant for the workers of other clients. */
  readonly is_allotment: boolean;
}

interface Waiter extends Wait {
  /** The partition at which the receive has a subscription meanwhile. */
  readonly subscribed_at: number | undefined;
  readonly wake: (portions: Portion[] | null) => void;
}

/** What one client knows about the ready messages of one lease group, and the receives that wait for them. */
export class Readiness {
  /** For `Leaser`: when a receive last asked all partitions at the end of a long wait. */
  asked_ms = Number.NEGATIVE_INFINITY;
  readonly split: CreditSplit;
  readonly #connection: QueueConnection;
  readonly #rpc: Pick<RpcClient, 'call'>;
  readonly #target: GroupOfQueue;
  /** The messages that each partition is believed to have, by index. The partition whose turn is next comes first. */
  readonly #available = new Map<number, Report>();
  readonly #waiters: Waiter[] = [];
  readonly #idle: IdleReceives;
  /** The idle workers that each replica's watch has announced, by "ip:port". Has '' while `#reportSoon` waits. */
  readonly #watching = new Map<string, number>();
  /** Whether the latest watch with messages has reported an allotment, which means that other clients wait too. */
  #has_rivals = false;
  #cancelRecount: (() => void) | undefined;
  /** Ends the watches in progress. */
  #ending = newEnding();
  /** A partition that watches in progress leave out, because a subscription waited there when they began. */
  #omitted: number | undefined;
  #refresh_at_ms = 0;
  /** The addresses of the partitions when the watches in progress began. */
  #addresses: readonly PartitionAddress[] = [];
  /** The partition of the last delivery, and whether the delivery before it came from there too. */
  #latest: { readonly index: number; readonly is_repeated: boolean } | undefined;

  constructor(connection: QueueConnection, rpc: Pick<RpcClient, 'call'>, target: GroupOfQueue) {
    this.#connection = connection;
    this.split = new CreditSplit(connection.environment);
    this.#idle = new IdleReceives(connection.environment, this.#waiters);
    this.#rpc = rpc;
    this.#target = target;
  }

  /** Whether no receive waits and no watch is in progress. */
  get is_idle(): boolean {
    return this.#waiters.length === 0 && this.#watching.size === 0;
  }

  /** The partition that will probably have the next message, if none has any now. A receive should subscribe there. */
  get busy_partition(): number | undefined {
    return this.#available.size === 0 && this.#latest?.is_repeated === true ? this.#latest.index : undefined;
  }

  /** Resolves to the partitions that probably have messages, or to null if the wait ends first. */
  next(wait: Wait, subscribed_at?: number): Promise<Portion[] | null> {
    const { environment } = this.#connection;
    const left_ms = wait.until_ms - environment.monotonic_ms();
    if (left_ms <= 0 || wait.signal?.aborted === true || this.#connection.is_closed) return Promise.resolve(null);
    return new Promise((resolve) => {
      const giveUp = (): void => {
        wake(null);
        // The next receive may need a watch of this receive's partition.
        if (subscribed_at !== undefined) this.#dispatch();
      };
      const wake = (portions: Portion[] | null): void => {
        this.#waiters.splice(this.#waiters.indexOf(waiter), 1);
        cancelTimer();
        wait.signal?.removeEventListener('abort', giveUp);
        resolve(portions);
      };
      const waiter = { wake, subscribed_at, ...wait };
      const cancelTimer = environment.after(left_ms, giveUp);
      wait.signal?.addEventListener('abort', giveUp);
      this.#waiters.splice(this.#waiters.findLastIndex(({ since_ms }) => since_ms <= wait.since_ms) + 1, 0, waiter);
      this.#idle.noteArrival(wait);
      if (wait.asks_again) this.#recountSoon();
      this.#dispatch();
    });
  }

  /** Records a partition's reply to a receive. */
  reportReply(index: number, reply: LeaseResponse): void {
    if (reply.messages.length > 0) {
      this.#latest = { index, is_repeated: this.#latest?.index === index };
      this.split.noteDelivery(reply);
    }
    // The rest of a burst includes the allotments of other clients, so it is left to the next watch to divide.
    const is_divided = this.#has_rivals && this.#idle.returning > 0 && reply.available > 0;
    if (is_divided && !this.#affectsOrder(index, reply)) this.#latest = undefined;
    else this.report(index, reply);
  }

  /** Whether a receive could take less urgent messages first if this report were discarded. */
  #affectsOrder(index: number, ready: Ready): boolean {
    return [...this.#available].some(([other, { next_priority }]) =>
      other === index ? next_priority !== ready.next_priority : next_priority < ready.next_priority,
    );
  }

  /** Records what a partition has reported. */
  report(index: number, { available, next_priority }: Ready): void {
    if (available > 0) this.#available.set(index, { available, next_priority, is_allotment: false });
    else this.#available.delete(index);
    this.#dispatch();
  }

  /** Makes the next receives watch as idle workers, so that they get only their allotments of a burst. */
  expectBurst(): void {
    this.#latest = undefined;
    this.#idle.noteBurst();
  }

  /** Ends the watches if no receive waits. They would otherwise stand in line before newer subscriptions. */
  endUnusedWatches(): void {
    if (this.#waiters.length === 0) this.#endWatches();
  }

  /** Ends all waits and watches. */
  close(): void {
    this.#cancelRecount?.();
    this.#ending.abort();
    for (const { wake } of [...this.#waiters]) wake(null);
  }

  /** Wakes one receive after the other while messages are known, and starts the watches if any receive is left. */
  #dispatch(): void {
    // The receives that this call wakes get their allotments now, so nothing is kept for them.
    const { returning, count: idle } = this.#idle;
    for (let waiter = this.#waiters[0]; waiter !== undefined; waiter = this.#waiters[0]) {
      const first = mostUrgent(this.#available);
      if (first === undefined) {
        this.#watchAll();
        return;
      }
      if (this.#isRefreshDue()) this.#watchAll();
      const workers = idle > 0 ? this.#waiters.length + returning : 1;
      const credit = this.#creditOf(waiter, workers);
      // The other partitions belong to the receives that wait behind this one.
      const portions =
        waiter.joins_partitions && this.#waiters.length === 1
          ? this.split.divide(credit, first, this.#available)
          : [{ index: first[0], max: credit }];
      let expected = 0;
      for (const portion of portions) expected += this.#take(portion);
      if (expected < waiter.max) this.#idle.noteSpareCredit(waiter);
      waiter.wake(portions);
    }
  }

  /** Limits a receive to an even allotment, if `workers` divide the messages that this client may lease. */
  #creditOf({ max, per_key, asks_again }: Waiter, workers: number): number {
    let total = 0;
    let is_divided = workers > 1;
    for (const { available, is_allotment } of this.#available.values()) {
      total += available;
      is_divided ||= is_allotment && asks_again;
    }
    // The counts leave out the later messages of a key, so a worker that takes those too gets its full credit.
    if (!is_divided || per_key > 1) return max;
    return Math.min(max, Math.ceil(total / workers));
  }

  /** Returns the number of messages to expect. A partition that has further ones has its next turn last. */
  #take({ index, max }: Portion): number {
    const { available = 0, next_priority = 0, is_allotment = false } = this.#available.get(index) ?? {};
    this.#available.delete(index);
    if (available > max) this.#available.set(index, { available: available - max, next_priority, is_allotment });
    return Math.min(available, max);
  }

  /** A watch begins with the first receive, so it is renewed if it has announced far too few idle workers. */
  #recountSoon(): void {
    if (this.#cancelRecount !== undefined || !this.#exceedsAnnounced(this.#waiters.length)) return;
    if (!this.#exceedsAnnounced(this.#waiters.filter(({ asks_again }) => asks_again).length)) return;
    this.#cancelRecount = this.#connection.environment.after(IDLE_WAIT_MS, () => {
      this.#cancelRecount = undefined;
      if (this.#exceedsAnnounced(this.#idle.announced)) {
        this.#endWatches();
        this.#dispatch();
      }
      this.#recountSoon();
    });
  }

  /** The margin saves a renewal for each message while a few workers come and go. */
  #exceedsAnnounced(workers: number): boolean {
    return workers > 2 && workers > RECOUNT_FACTOR * Math.min(...this.#watching.values());
  }

  #endWatches(): void {
    this.#ending.abort();
    this.#ending = newEnding();
    this.#watching.clear();
  }

  /** Without a refresh, a partition that always has messages, or more urgent ones, would hide the others from the receives. */
  #isRefreshDue(): boolean {
    if (this.#connection.environment.monotonic_ms() < this.#refresh_at_ms) return false;
    const priorities = new Set(Array.from(this.#available.values(), ({ next_priority }) => next_priority));
    return this.#available.size < this.#target.queue.partitions.length || priorities.size > 1;
  }

  /** Starts the absent watches. They omit the partition at which the longest-waiting receive has subscribed. */
  #watchAll(): void {
    if (this.#connection.is_closed) return;
    this.#refresh_at_ms = this.#connection.environment.monotonic_ms() + REFRESH_MS;
    const { queue } = this.#target;
    const { placements } = this.#connection;
    const is_original = queue.moved.length === 0 && !placements.hasMoved(queue);
    const partitions = is_original
      ? queue.partitions
      : queue.partitions.map((_, index) => placements.addressOf(queue, index));
    const has_moved =
      !is_original && this.#addresses.some((address, index) => !isSameAddress(address, partitions[index] ?? address));
    this.#addresses = partitions;
    const subscribed_at = this.#waiters[0]?.subscribed_at;
    if (has_moved || (this.#omitted !== undefined && this.#omitted !== subscribed_at)) this.#endWatches();
    this.#omitted = subscribed_at;
    const watched = (store_id: number, index: number): boolean =>
      partitions[index]?.store_id === store_id && index !== subscribed_at;
    for (const { store_id, addrs } of this.#connection.topology().stores) {
      const unwatched = addrs.filter(({ ip, port }) => !this.#watching.has(`${ip}:${port}`));
      if (unwatched.length === 0) continue;
      const indexes = [...partitions.keys()].filter((index) => watched(store_id, index));
      if (indexes.length > 0) for (const addr of unwatched) void this.#watch(addr, indexes);
    }
    // No replica can report a partition whose store is removed or not listed yet. A Lease call finds it.
    const { stores, removed_stores } = this.#connection.topology();
    if (removed_stores === undefined || (is_original && removed_stores.length === 0)) return;
    const unlisted = partitions.findIndex((address) => stores.every(({ store_id }) => store_id !== address.store_id));
    if (unlisted >= 0) void this.#reportSoon(unlisted);
  }

  async #reportSoon(index: number): Promise<void> {
    if (this.#watching.has('')) return;
    this.#watching.set('', Number.POSITIVE_INFINITY);
    await sleep(this.#connection.environment, REFRESH_MS);
    this.#watching.delete('');
    this.report(index, { available: 1, next_priority: DEFAULT_PRIORITY });
  }

  /** Takes the watch at one replica through the states `polling` and `pausing`. */
  async #watch(addr: Addr, indexes: readonly number[]): Promise<void> {
    const key = `${addr.ip}:${addr.port}`;
    const idle_workers = this.#idle.announced;
    this.#watching.set(key, idle_workers);
    this.#recountSoon();
    const { signal } = this.#ending;
    const reply = await this.#call(addr, indexes, idle_workers, signal);
    if (reply === null && !signal.aborted) {
      this.#connection.lookForMoves(this.#target.queue);
      await sleep(this.#connection.environment, RETRY_MS);
    }
    if (signal.aborted) return;
    this.#watching.delete(key);
    if (this.#connection.isCutOffFrom(this.#target.queue)) for (const { wake } of [...this.#waiters]) wake(null);
    const is_allotment = reply?.is_share === true;
    if (reply !== null && reply.available.length > 0) this.#has_rivals = is_allotment;
    for (const [at, index] of indexes.entries()) {
      const available = reply?.available[at] ?? 0;
      const next_priority = reply?.priorities[at] ?? DEFAULT_PRIORITY;
      if (available > 0) this.#available.set(index, { available, next_priority, is_allotment });
    }
    this.#dispatch();
    // The burst may reach another partition, and without a watch the workers that are leasing would get none of it.
    if (is_allotment && this.#available.size === 0 && this.#idle.returning > 0) this.#watchAll();
  }

  /** Resolves to null if the watch fails. A receive learns the reason when it leases at the end of its wait. */
  async #call(
    addr: Addr,
    indexes: readonly number[],
    idle_workers: number,
    signal: AbortSignal,
  ): Promise<WatchResponse | null> {
    const { queue, group_id } = this.#target;
    const now_ms = this.#connection.environment.monotonic_ms();
    const request = encode('WatchRequest', {
      target: this.#connection.targetOf({ queue, index: indexes[0] ?? 0, group_id }),
      queue_ids: indexes.map((index) => this.#addresses[index]?.queue_id ?? 0),
      wait_ms: WATCH_MS,
      idle_workers,
      waited_ms: Math.floor(now_ms - (this.#waiters[0]?.since_ms ?? now_ms)),
    });
    try {
      const options = { timeout_ms: WATCH_MS + WATCH_GRACE_MS, signal };
      const { result, body } = await this.#rpc.call(addr, 'store', 'Watch', request, options);
      return result === RetCode.OK ? decode('WatchResponse', body) : null;
    } catch (error) {
      if (error instanceof PhxError) return null;
      throw error;
    }
  }
}

function newEnding(): AbortController {
  const ending = new AbortController();
  // The watch on each replica listens to the signal, and Node.js warns about more than ten listeners.
  setMaxListeners(0, ending.signal);
  return ending;
}

/** Returns the first of the partitions that have reported the highest priority. */
export function mostUrgent(partitions: Iterable<[number, Ready]>): [index: number, ready: Ready] | undefined {
  let best: [number, Ready] | undefined;
  for (const entry of partitions)
    if (best === undefined || entry[1].next_priority > best[1].next_priority) best = entry;
  return best;
}

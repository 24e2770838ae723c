import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { errorMessage } from '../../errors.js';
import { RetCode } from '../../protocol/ret_code.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import { type AddedItems, CURSOR_UNKNOWN, type StoreClient } from '../../store_client/store_client.js';
import { producer_events } from '../events.js';
import { StoreBlocks } from '../routing/circuit_breaker.js';
import { type Choice, NOWHERE, Selector } from '../routing/selector.js';
import { Outbox } from './accumulator.js';
import type { CallDeadline } from './call_deadline.js';
import { type AddLimits, type Landed, Parcel } from './open_batch.js';
import { type EncodedItem, Pending, type Placement, type SendResult } from './pending.js';
import { Sequences } from './sequences.js';
import { LoneItem, type Resolve } from './single_send.js';

/** Waits between two rounds of tries while a queue has no master. */
export const FAILOVER_BACKOFF: BackoffLimits = { first_ms: 20, longest_ms: 500 };

/** The cursor of an item that was not enqueued because its queue's configuration says to drop everything. */
export const CURSOR_DROPPED = 0xffff_ffff_ffff_ffffn;

/** How a sender goes about it. */
export interface SendOptions {
  /** How long to wait for a queue to have a master again, in milliseconds. */
  readonly failover_wait_ms: number;
  /** Whether items that may be in the queue already are sent again. */
  readonly retry_unknown: boolean;
  /**
   * Whether items get sequences, by which a store takes each once only: then they are sent again, to the same queue, for as long as
   * the call may take. Stores that do not know of sequences get them once.
   */
  readonly idempotent?: boolean;
  /** Failures in a row after which a store is avoided, if retries may switch stores; 0 or left out: never. */
  readonly store_failures_max?: number;
  /** Hears that a call of `sendOne` ended, before its caller does: the length of its item, its limit, and whether it failed. */
  readonly onLoneEnd?: (item_bytes: number, limit: CallDeadline, failed: boolean) => void;
}

/** Items of a call that go to one queue together. */
class Part extends Parcel {
  readonly size: number;
  readonly #resolve: (landed: Landed) => void;
  readonly #reject: (cause: unknown) => void;

  constructor(size: number, limit: CallDeadline, resolve: (landed: Landed) => void, reject: (cause: unknown) => void) {
    super(limit);
    this.size = size;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  protected onEnd(landed: Landed | null, cause: unknown): void {
    if (landed === null) this.#reject(cause);
    else this.#resolve(landed);
  }
}

/** Where a lone item goes, and the key by which it was chosen if the item has none. */
interface Place {
  readonly pub_id: number;
  readonly key: number;
  readonly choice: Choice;
}

interface Group {
  readonly choice: Choice;
  readonly members: Pending[];
}

/**
 * Sends the items of one topic: chooses their queues, splits them into requests, and tries again where that is safe.
 *
 * A round is one try and as many retries as the configuration says, switching store and queue if it says so. When a
 * round ends because of a change of master, which is over soon and before which nothing was enqueued, the next one
 * follows after a wait. Of the items that go to one queue none is sent before those in front of it are in the queue.
 */
export class Sender {
  #selector: Selector;
  #files: TopicFiles;
  #limits: AddLimits;
  readonly #options: SendOptions;
  readonly #sequences: Sequences | null;
  readonly #blocks: StoreBlocks;
  readonly #outbox: Outbox;
  /** Of the last lone item without an ordering key. */
  #last_place: Place | null = null;
  /** How many such items have gone there in a row. */
  #run_items = 0;

  constructor(files: TopicFiles, client: StoreClient, options: SendOptions) {
    this.#selector = new Selector(files);
    this.#files = files;
    this.#limits = limitsOf(files);
    this.#options = options;
    this.#sequences = options.idempotent === true ? new Sequences() : null;
    const { topic_id } = files.info;
    this.#blocks = new StoreBlocks({ topic_id, failures_max: options.store_failures_max ?? 0 });
    this.#outbox = new Outbox(client, this.#sequences);
  }

  /** Goes by a changed configuration of the topic from now on; items on their way do so with their next try. */
  use(files: TopicFiles): void {
    this.#files = files;
    this.#selector = new Selector(files);
    this.#limits = limitsOf(files);
    this.#last_place = null;
  }

  /** Sends items; resolves to their results in the same order. */
  async send(items: readonly EncodedItem[], limit: CallDeadline): Promise<SendResult[]> {
    // Items without a key that are handed in together go together, into one queue.
    const key = this.#selector.randomKey();
    const all = items.map((item) => new Pending(item, key));
    await this.#sendAll(all, limit, 0);
    return all.map((pending) => pending.result());
  }

  /** Sends one item, and resolves its caller's promise. */
  sendOne(item: EncodedItem, limit: CallDeadline, resolve: Resolve): void {
    const place = this.#plainPlace(item, limit);
    if (place === null) {
      resolve(this.#sendLone(new Pending(item, this.#selector.randomKey()), limit, 0));
      return;
    }
    const { key, choice } = place;
    const { route } = choice;
    const sequence = this.#sequences?.open(choice.key) ?? 0;
    const lone = new LoneItem(item, key, choice, sequence, limit, resolve, this.#onLoneEnd);
    this.#blocks.trying(route.store_id);
    this.#outbox.add(choice.key, route, lone, [lone], this.#limits);
  }

  /**
   * Where a lone item goes; null if there is more to it than to send it there. Items without an ordering key that gather go in runs
   * of `batch_limit`, for one queue each: an Add for each queue would be a quarter more work for the stores.
   */
  #plainPlace(item: EncodedItem, limit: CallDeadline): Place | null {
    const { pub_id, uin, bytes, due = null } = item;
    if (bytes.length > this.#limits.bytes_max || limit.is_tight) return null;
    const last = this.#last_place;
    const gathers = uin === 0n && due === null;
    const joins = gathers && last?.pub_id === pub_id && this.#run_items < this.#limits.items_max && !this.#blocks.any;
    if (joins && this.#outbox.gathers(last.choice.key, bytes.length)) {
      this.#run_items += 1;
      return last;
    }
    const key = this.#selector.randomKey();
    try {
      const choice = this.#selector.choose(item, key, 0, NOWHERE, this.#blockedNow());
      if (choice.drop_all) return null;
      const place = { pub_id, key, choice };
      if (gathers) {
        this.#last_place = place;
        this.#run_items = 1;
      }
      return place;
    } catch {
      // It comes up again on the other way, where it ends the call.
      return null;
    }
  }

  /** One for all lone items. */
  readonly #onLoneEnd = (lone: LoneItem, landed: Landed | null, cause: unknown): void => {
    const { choice, limit, sequence, resolve } = lone;
    const { store_id, queue_id } = choice.route;
    const cursor = landed?.added.cursors[landed.first];
    if (landed !== null && cursor !== undefined && cursor !== CURSOR_UNKNOWN) {
      this.#answered(store_id, landed.added);
      this.#outbox.settle(choice.key, sequence);
      this.#options.onLoneEnd?.(lone.length, limit, false);
      resolve({ store_id, queue_id, cursor });
      return;
    }
    const pending = new Pending(lone, lone.key);
    pending.sent(choice, sequence);
    if (landed === null) this.#refused(choice, [pending], [], cause);
    else this.#taken(choice, [pending], landed);
    resolve(this.#sendLone(pending, limit, 1));
  };

  /** What `sendOne` does where there is more to an item than its first try. Throws EnqueueError. */
  async #sendLone(pending: Pending, limit: CallDeadline, attempt: number): Promise<Placement> {
    let failed = true;
    try {
      await this.#sendAll([pending], limit, attempt);
      const { placement, error } = pending.result();
      if (placement === undefined) throw error;
      failed = false;
      return placement;
    } finally {
      this.#options.onLoneEnd?.(pending.length, limit, failed);
    }
  }

  /** Sends items until they are taken, or nothing more can be done for them. From attempt 1 on the first try was made, and failed. */
  async #sendAll(all: readonly Pending[], limit: CallDeadline, attempt: number): Promise<void> {
    const wait_until_ms = performance.now() + this.#options.failover_wait_ms;
    try {
      const failed = await this.#round(this.#refuseTooLarge(all), limit, attempt);
      if (failed.length > 0) await this.#sendAgain(failed, wait_until_ms, limit);
    } finally {
      for (const pending of all) this.#settle(pending);
    }
  }

  /** Round after round of what failed in the first one, as long as that may help. */
  async #sendAgain(failed: readonly Pending[], wait_until_ms: number, limit: CallDeadline): Promise<void> {
    const backoff = new Backoff(FAILOVER_BACKOFF);
    let open = failed;
    for (;;) {
      open = open.filter((pending) => this.#mayWait(pending));
      const wait_ms = backoff.next();
      // What may be in the queue is tried until the call ends: nobody could tell otherwise.
      if (performance.now() + wait_ms > wait_until_ms) open = open.filter((pending) => isSafeAgain(pending));
      if (open.length === 0) return;
      await limit.pause(wait_ms);
      if (limit.over) {
        for (const pending of open) pending.fail(limit.error(false));
        return;
      }
      this.#tellRetry(open.length, 0);
      open = await this.#round(open, limit);
    }
  }

  /** Lets nothing wait for more items that is here now. */
  flush(): void {
    this.#outbox.flush();
  }

  #tellRetry(items: number, attempt: number): void {
    producer_events.retry.publish({ topic_id: this.#files.info.topic_id, items, attempt });
  }

  /** Marks the items that no request can hold; returns the others. */
  #refuseTooLarge(all: readonly Pending[]): readonly Pending[] {
    const limit_bytes = this.#limits.bytes_max;
    return all.filter((pending) => {
      const bytes = pending.length;
      if (bytes <= limit_bytes) return true;
      const message = `an item of ${bytes} bytes is above items_byte_size_limit, ${limit_bytes} bytes`;
      pending.fail(new EnqueueError(RetCode.SIZE_TOO_LARGE, message));
      return false;
    });
  }

  /** One try and the configured retries; returns the items that failed. From attempt 1 on that many tries of the round were made. */
  async #round(items: readonly Pending[], limit: CallDeadline, begin = 0): Promise<readonly Pending[]> {
    if (begin === 0) for (const pending of items) pending.tried = null;
    let again = begin === 0 ? items : this.#toRetry(items, begin, limit);
    for (let attempt = begin; again.length > 0; attempt += 1) {
      if (attempt > 0) this.#tellRetry(again.length, attempt);
      await Promise.all(this.#groups(again, attempt).map((group) => this.#sendGroup(group, limit)));
      again = this.#toRetry(again, attempt + 1, limit);
    }
    return items.filter(({ error }) => error !== undefined);
  }

  /** Those of the items that failed with which another try of the round is worth making, after so many. */
  #toRetry(items: readonly Pending[], tries: number, limit: CallDeadline): readonly Pending[] {
    if (tries > this.#files.topic.topic.producer_nretry_raw_add) return [];
    return items.filter((pending) => this.#mayRetry(pending, limit));
  }

  /** The items by where they go, each group in the order of `items`. An item without a place fails. */
  #groups(items: readonly Pending[], attempt: number): Group[] {
    const groups = new Map<string, Group>();
    const isBlocked = this.#blockedNow();
    for (const pending of items) {
      const choice = this.#pinned(pending) ?? this.#choose(pending, attempt, isBlocked);
      if (choice === undefined) continue;
      const group = groups.get(choice.key);
      if (group === undefined) groups.set(choice.key, { choice, members: [pending] });
      else group.members.push(pending);
    }
    return [...groups.values()];
  }

  /** Says of all items of one attempt the same, so that those of a key stay together. */
  #blockedNow(): (store: StoreConfig) => boolean {
    if (!this.#blocks.any) return none;
    const blocked = this.#files.stores.filter(({ store_id }) => this.#blocks.isBlocked(store_id));
    return (store) => blocked.includes(store);
  }

  /** Undefined: it has no place, and failed. */
  #choose(pending: Pending, attempt: number, isBlocked: (store: StoreConfig) => boolean): Choice | undefined {
    const { pub_id, count, key, tried } = pending;
    try {
      const choice = this.#selector.choose(pending, key, attempt, tried ?? NOWHERE, isBlocked);
      if (this.#files.topic.topic.producer_nretry_raw_add > 0) pending.tried = (tried ?? new Set()).add(choice.store);
      return choice;
    } catch (error) {
      if (!(error instanceof EnqueueError)) throw error;
      pending.fail(error);
      const { topic_id } = this.#files.info;
      producer_events.select_fail.publish({ topic_id, pub_id, count, ret: error.ret });
      return undefined;
    }
  }

  /** Sends request after request, and stops at the first that fails: what comes behind must not get ahead. */
  async #sendGroup({ choice, members }: Group, limit: CallDeadline): Promise<void> {
    const { topic_id, store_id, queue_id } = choice.route;
    if (choice.drop_all) {
      producer_events.drop.publish({ topic_id, queue_id, items: members.length });
      for (const pending of members) pending.place({ store_id, queue_id, cursor: CURSOR_DROPPED });
      return;
    }
    const parts = this.#split(members);
    this.#blocks.trying(store_id);
    for (const [n, part] of parts.entries()) {
      try {
        this.#taken(choice, part, await this.#add(choice, part, limit));
      } catch (error) {
        this.#refused(choice, part, parts.slice(n + 1).flat(), error);
        return;
      }
    }
  }

  /** The store answered that it took the items, now or before. */
  #taken({ route: { store_id, queue_id } }: Choice, part: readonly Pending[], { added, first }: Landed): void {
    this.#answered(store_id, added);
    let at = first;
    for (const pending of part) {
      const cursor = added.cursors[at] ?? CURSOR_UNKNOWN;
      at += 1;
      if (cursor === CURSOR_UNKNOWN && pending.due === null) pending.forgotten();
      else pending.place({ store_id, queue_id, cursor });
      // At once: what follows in this call may wait for that.
      this.#settle(pending);
    }
  }

  #answered(store_id: number, added: AddedItems): void {
    this.#blocks.succeeded(store_id);
    if (added.sequenced) this.#sequences?.stores.add(store_id);
  }

  /** The items of a request failed, and with them those `behind` them. */
  #refused(choice: Choice, part: readonly Pending[], behind: readonly Pending[], cause: unknown): void {
    const error = cause instanceof EnqueueError ? cause : unexpected(cause);
    const { store_id } = choice.route;
    this.#blocks.failed(store_id, error);
    for (const pending of part) {
      pending.fail(error);
      // What certainly was not taken gets a new number if it goes there again: nobody has to wait for the old one.
      if (!pending.maybe_sent) this.#settle(pending);
    }
    for (const pending of behind) pending.fail(heldBack(error), error);
    if (error.outcome_unknown && this.#sequences?.stores.has(store_id) === true) {
      // Once more to the same store, which may have a new master by then; whoever bears an item twice is not to wait for one that hangs.
      const { retry_unknown } = this.#options;
      for (const pending of [...part, ...behind]) {
        pending.pinned = retry_unknown && pending.pinned !== undefined ? undefined : choice;
      }
    }
  }

  /** Cuts the items into requests that keep to the topic's limits; items that are due later have requests of their own. */
  #split(members: readonly Pending[]): Pending[][] {
    const { batch_limit, items_byte_size_limit } = this.#files.topic.topic;
    const parts: Pending[][] = [];
    let part: Pending[] = [];
    let part_bytes = 0;
    for (const pending of members) {
      const { length } = pending;
      const is_full = part.length === batch_limit || part_bytes + length > items_byte_size_limit;
      const [first] = part;
      if (first !== undefined && (is_full || (first.due === null) !== (pending.due === null))) {
        parts.push(part);
        part = [];
        part_bytes = 0;
      }
      part.push(pending);
      part_bytes += length;
    }
    parts.push(part);
    return parts;
  }

  /** Sends items in one Add, with those of others. Throws EnqueueError. */
  #add({ route, key }: Choice, part: readonly Pending[], limit: CallDeadline): Promise<Landed> {
    if (limit.over) throw limit.error(false);
    for (const pending of part) this.#number(pending, key);
    return new Promise((resolve, reject) => {
      this.#outbox.add(key, route, new Part(part.length, limit, resolve, reject), part, this.#limits);
    });
  }

  /** Gives the item its number in the queue: the same one for as long as it may be there already. */
  #number(pending: Pending, key: string): void {
    if (this.#sequences === null || pending.sequence_of === key) return;
    this.#settle(pending);
    pending.sequence = this.#sequences.open(key);
    pending.sequence_of = key;
  }

  #settle(pending: Pending): void {
    if (pending.sequence === 0) return;
    this.#outbox.settle(pending.sequence_of, pending.sequence);
    pending.sequence = 0;
    pending.sequence_of = '';
  }

  /** Where an item has to stay; its store may have other addresses meanwhile. */
  #pinned({ pinned }: Pending): Choice | undefined {
    if (pinned === undefined) return undefined;
    const addrs = this.#files.stores.find(({ store_id }) => store_id === pinned.route.store_id)?.addrs;
    return addrs === undefined ? pinned : { ...pinned, route: { ...pinned.route, addrs } };
  }

  #mayRetry(pending: Pending, limit: CallDeadline): boolean {
    const { decisive: error, final } = pending;
    if (error === undefined || final || limit.over) return false;
    if (error.outcome_unknown) return this.#options.retry_unknown || isSafeAgain(pending);
    return error.passing || error.ret < 0;
  }

  #mayWait(pending: Pending): boolean {
    const { decisive: error, final } = pending;
    if (error === undefined || final) return false;
    if (error.outcome_unknown) return this.#options.retry_unknown || isSafeAgain(pending);
    return error.passing || (error.retryable && isSafeAgain(pending));
  }
}

function none(): boolean {
  return false;
}

function limitsOf({ topic }: TopicFiles): AddLimits {
  const { batch_limit, items_byte_size_limit, producer_batch_delay_time_ms } = topic.topic;
  return { items_max: batch_limit, bytes_max: items_byte_size_limit, delay_ms: producer_batch_delay_time_ms };
}

/** Whether an item that may be in its queue does not come twice when it is sent again. */
function isSafeAgain({ pinned }: Pending): boolean {
  return pinned !== undefined;
}

/** A mistake of this program, which must not cost its caller more than the items in question. */
function unexpected(cause: unknown): EnqueueError {
  const message = `unexpected: ${errorMessage(cause)}`;
  return new EnqueueError(RetCode.UNEXPECTED, message, { outcome_unknown: true, cause });
}

/** The error of items behind those of a request that failed: they were not sent, and go the same way as the others. */
function heldBack(error: EnqueueError): EnqueueError {
  const message = `not sent, because an earlier item for the same queue failed: ${error.message}`;
  return new EnqueueError(error.ret, message, { code: error.code, cause: error });
}

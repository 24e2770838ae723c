/** An Add that takes items until it is sent, what of each call travels in it, and the line in which it waits. */

import type { Addr } from '../../protocol/messages.js';
import type { Due } from '../../store_client/add_body.js';
import type { AddedItems, Route } from '../../store_client/store_client.js';
import type { CallDeadline, Ending } from './call_deadline.js';

/**
 * Items and bytes of an Add of many calls that goes to a store which takes many Adds at once, where the topic's limits for an Add of one
 * call are lower. Larger ones would save little, and are more for consumers to read at once.
 */
const SHARED_ITEMS_MAX = 1_000;
const SHARED_BYTES_MAX = 512 * 1024;

/** An item of an Add. */
export interface SentItem {
  readonly bytes: Uint8Array;
  /** Of `bytes`. */
  readonly length: number;
  /** 0: none. */
  readonly sequence: number;
  readonly due: Due | null;
}

/** How large an Add of one call may be, and how long it waits to get larger; from the topic's configuration. */
export interface AddLimits {
  readonly items_max: number;
  readonly bytes_max: number;
  readonly delay_ms: number;
}

/** A request under way; it is given up when nobody waits for it any more. */
export interface Request {
  readonly controller: AbortController;
  /** Those whose calls wait. */
  parcels: number;
}

/** Where the items of a call are: among those of an Add, from `first` on. */
export interface Landed {
  readonly added: AddedItems;
  readonly first: number;
}

/** Items of one call that travel in one Add. */
export abstract class Parcel implements Ending {
  readonly limit: CallDeadline;
  /** Null: not handed in yet. */
  #add: OpenAdd | null = null;
  #over = false;

  constructor(limit: CallDeadline) {
    this.limit = limit;
  }

  /** Number of items. */
  abstract get size(): number;

  /** Hears where the items are; or null, and why not: an EnqueueError, or a mistake of this program. */
  protected abstract onEnd(landed: Landed | null, cause: unknown): void;

  /** It has its answer, or its caller waits no longer. */
  get over(): boolean {
    return this.#over;
  }

  putInto(add: OpenAdd): void {
    this.#add = add;
    this.limit.watch(this);
  }

  landed(added: AddedItems, first: number): void {
    this.#end({ added, first }, undefined);
  }

  failed(cause: unknown): void {
    this.#end(null, cause);
  }

  /** Ends the call if it has to. Items that have left stay in their request, and keep their places in it. */
  endIfOver(): void {
    if (this.#over || !this.limit.over) return;
    const has_left = this.#add?.leave(this) ?? false;
    this.failed(this.limit.error(has_left));
  }

  #end(landed: Landed | null, cause: unknown): void {
    if (this.#over) return;
    this.#over = true;
    this.limit.unwatch(this);
    this.#add?.ended();
    this.#add = null;
    this.onEnd(landed, cause);
  }
}

/** An Add that takes further items until it is sent. */
export class OpenAdd {
  readonly key: string;
  readonly route: Route;
  readonly limits: AddLimits;
  readonly parcels: Parcel[] = [];
  /** Those of all parcels, in their order. */
  readonly items: SentItem[] = [];
  bytes = 0;
  /** Waits for more items no longer. */
  ready: boolean;
  timer: NodeJS.Timeout | undefined;
  /** Where it waits. */
  line: Line;
  request: Request | null = null;
  /** Rings when the first of the calls has to end. Most calls may take the same time: then it is set once for all of them. */
  #alarm: NodeJS.Timeout | undefined;
  #alarm_ms = Number.POSITIVE_INFINITY;

  constructor(key: string, route: Route, limits: AddLimits, line: Line) {
    this.line = line;
    this.key = key;
    this.route = route;
    this.limits = limits;
    this.ready = limits.delay_ms <= 0;
  }

  /** `items`: those of the parcel, which take so many bytes. */
  put(parcel: Parcel, items: readonly SentItem[], bytes: number): void {
    this.parcels.push(parcel);
    for (const item of items) this.items.push(item);
    this.bytes += bytes;
    parcel.putInto(this);
    this.#wakeAt(parcel.limit.until_ms);
  }

  itemsOf(parcel: Parcel): readonly SentItem[] {
    const first = this.#firstOf(parcel);
    return this.items.slice(first, first + parcel.size);
  }

  /** A call ends before it has its answer. Returns whether its items have left. */
  leave(parcel: Parcel): boolean {
    if (this.request !== null) {
      if (this.request.parcels === 1) this.request.controller.abort();
      return true;
    }
    for (const { length } of this.items.splice(this.#firstOf(parcel), parcel.size)) this.bytes -= length;
    this.parcels.splice(this.parcels.indexOf(parcel), 1);
    return false;
  }

  /** A call has its answer, or waits for none any more. */
  ended(): void {
    if (this.request !== null) this.request.parcels -= 1;
  }

  /** Stores that take many Adds at once have less work with few large ones. */
  hasRoom(items: number, bytes: number): boolean {
    const all_items = this.items.length + items;
    const all_bytes = this.bytes + bytes;
    if (all_bytes > this.limits.bytes_max) return false;
    if (all_items <= this.limits.items_max) return true;
    return this.line.master !== null && all_items <= SHARED_ITEMS_MAX && all_bytes <= SHARED_BYTES_MAX;
  }

  get half_full(): boolean {
    return 2 * this.items.length >= this.limits.items_max || 2 * this.bytes >= this.limits.bytes_max;
  }

  /**
   * All calls have ended. Lets go of them: what V8 has not collected yet of the tables of Adds may hold on to this one, and would have each
   * small collection copy all of its items.
   */
  close(): void {
    clearTimeout(this.#alarm);
    this.parcels.length = 0;
    this.items.length = 0;
  }

  #firstOf(parcel: Parcel): number {
    let first = 0;
    for (const other of this.parcels) {
      if (other === parcel) break;
      first += other.size;
    }
    return first;
  }

  #wakeAt(until_ms: number): void {
    if (until_ms >= this.#alarm_ms) return;
    clearTimeout(this.#alarm);
    this.#alarm_ms = until_ms;
    this.#alarm = setTimeout(() => this.#endCalls(), until_ms - performance.now());
  }

  #endCalls(): void {
    this.#alarm_ms = Number.POSITIVE_INFINITY;
    for (const parcel of [...this.parcels]) {
      parcel.endIfOver();
      if (!parcel.over) this.#wakeAt(parcel.limit.until_ms);
    }
  }
}

/** Adds that go the same way, in the order of their requests. */
export class Line {
  readonly key: string;
  /** Takes several Adds in one request; null: each finds its way by itself. */
  readonly master: Addr | null;
  waiting: OpenAdd[] = [];
  /** Items that wait, or a few more: those of callers that have gone. */
  items = 0;
  /** Requests under way that others wait for. */
  requests = 0;
  /** Those that take so long that nobody does any more. */
  late = 0;

  constructor(key: string, master: Addr | null) {
    this.key = key;
    this.master = master;
  }
}

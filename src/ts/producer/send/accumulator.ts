/**
 * What waits for its way to the stores of a topic. Nothing waits by a clock: what is handed in while a request to a master is under
 * way gathers, and goes out together when that is answered; a lone item leaves at once. What gathered for one queue is one Add;
 * Adds for queues with the same master share a request, if the master takes that. Only where the topic's configuration
 * says so (producer_batch_delay_time_ms) an Add that is not half full waits for more. And what is numbered too far ahead of an item
 * that hangs waits for that one: the store would forget it.
 */
import { setMaxListeners } from 'node:events';
import { assert } from '../../errors.js';
import { ADDS_MAX } from '../../protocol/limits.js';
import type { Due } from '../../store_client/add_body.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';
import {
  type AddedItems,
  type OneAdd,
  type Route,
  routeKey,
  type StoreClient,
} from '../../store_client/store_client.js';
import { type AddLimits, Line, OpenAdd, type Parcel, type SentItem } from './open_batch.js';
import type { Sequences } from './sequences.js';

/** Items of a request: with so many it does not wait for what else is being handed in. */
const REQUEST_ITEMS_MAX = 3_000;
/**
 * A request with so many items waits for no answer to the one before it: the store would have nothing to do meanwhile. Smaller ones do:
 * together they take less of everybody's time than by themselves.
 */
const REQUEST_ITEMS_ENOUGH = 200;
/** Nor is a request waited for any longer, in milliseconds: it may be stuck, or the way be long. */
const PATIENCE_MS = 50;
/** Requests to one master that took longer than that, and are under way still. With so many nothing more leaves. */
const LATE_MAX = 8;
/** Requests under way to one master, or for one queue where the master takes a request for each. */
const REQUESTS_MAX = 2;

/** See the head of this file. The caller bounds how many items wait. */
export class Outbox {
  readonly #client: StoreClient;
  readonly #sequences: Sequences | null;
  /** The last Add for each queue that has not left. */
  readonly #open = new Map<string, OpenAdd>();
  readonly #lines = new Map<string, Line>();
  /** Lines to be looked at when everybody who runs now has handed in what he has. */
  readonly #due = new Set<Line>();
  /** By queue: Adds that wait in no line, but until lower numbers are settled. */
  readonly #ahead = new Map<string, OpenAdd[]>();
  /** Of requests that have ended, so no more than were under way at once: each new signal costs Node.js 20 three hidden classes. */
  readonly #spare_controllers: AbortController[] = [];

  /** `sequences`: those of the items, null if they have none. */
  constructor(client: StoreClient, sequences: Sequences | null) {
    this.#client = client;
    this.#sequences = sequences;
  }

  /** Sends items of a call to a queue, and tells `parcel` how that went. Either all of them are due later, or none. */
  add(route_key: string, route: Route, parcel: Parcel, items: readonly SentItem[], limits: AddLimits): void {
    const key = items[0]?.due === null ? route_key : `${route_key}:delayed`;
    let bytes = 0;
    for (const { length } of items) bytes += length;
    // The item may have a low number, and come to those that wait for it.
    if (this.#ahead.size > 0) this.#lineUp(route_key);
    const add = this.#openFor(key, route, items.length, bytes, limits);
    add.put(parcel, items, bytes);
    if (!add.ready && add.half_full) this.#letGo(add);
    const { line } = add;
    line.items += items.length;
    if (line.items >= REQUEST_ITEMS_MAX && mayLeave(line)) this.#sendNext(line);
  }

  /**
   * Whether an Add waits for a queue that would take an item of so many bytes. Not where it waits for requests that hang: who can go
   * elsewhere does.
   */
  gathers(route_key: string, bytes: number): boolean {
    const open = this.#open.get(route_key);
    return open !== undefined && open.line.late < LATE_MAX && open.hasRoom(1, bytes);
  }

  /** The item with this number is not sent to that queue any more. */
  settle(route_key: string, sequence: number): void {
    this.#sequences?.settle(route_key, sequence);
    if (this.#ahead.size > 0) this.#lineUp(route_key);
  }

  /** Lets nothing wait for more items that is here now. */
  flush(): void {
    for (const add of this.#open.values()) this.#letGo(add);
  }

  #openFor(key: string, route: Route, items: number, bytes: number, limits: AddLimits): OpenAdd {
    const open = this.#open.get(key);
    if (open?.hasRoom(items, bytes)) return open;
    if (open !== undefined) this.#letGo(open);
    const add = new OpenAdd(key, route, limits, this.#lineOf(key, route));
    this.#open.set(key, add);
    if (!add.ready) add.timer = setTimeout(() => this.#letGo(add), limits.delay_ms);
    this.#enqueue(add, add.line);
    return add;
  }

  #letGo(add: OpenAdd): void {
    if (add.ready) return;
    clearTimeout(add.timer);
    add.ready = true;
    this.#lookAt(add.line);
  }

  #enqueue(add: OpenAdd, line: Line): void {
    add.line = line;
    line.items += add.items.length;
    line.waiting.push(add);
    this.#lookAt(line);
  }

  /** Where an Add has to stand as things are now. */
  #lineOf(key: string, route: Route): Line {
    const master = this.#client.masterForAddMany(routeKey(route));
    const line_key = master === null ? key : `${master.ip}:${master.port}`;
    let line = this.#lines.get(line_key);
    if (line === undefined) {
      line = new Line(line_key, master);
      this.#lines.set(line_key, line);
    }
    return line;
  }

  #lookAt(line: Line): void {
    if (this.#due.size === 0) {
      // Behind everything that runs now, and what follows from it: callers that were answered together go on together.
      queueMicrotask(() => process.nextTick(() => this.#dispatch()));
    }
    this.#due.add(line);
  }

  #dispatch(): void {
    const lines = [...this.#due];
    this.#due.clear();
    for (const line of lines) {
      while (mayLeave(line) && this.#sendNext(line)) {
        // Until nothing is left, or enough is under way.
      }
      if (line.requests + line.late === 0 && line.waiting.length === 0) this.#lines.delete(line.key);
    }
  }

  /** Says whether there was something to send. */
  #sendNext(line: Line): boolean {
    const adds = this.#take(line);
    if (adds.length > 0) void this.#send(line, adds);
    return adds.length > 0;
  }

  /** The next Adds that go together; none if there is nothing to send. */
  #take(line: Line): OpenAdd[] {
    const adds: OpenAdd[] = [];
    const adds_max = line.master === null ? 1 : ADDS_MAX;
    const { waiting } = line;
    line.waiting = [];
    line.items = 0;
    let items = 0;
    let bytes = 0;
    let is_full = false;
    for (const add of waiting) {
      is_full ||= adds.length > 0 && (bytes + add.bytes > add.limits.bytes_max || items >= REQUEST_ITEMS_MAX);
      if (add.parcels.length === 0) {
        // Its callers have gone.
        this.#close(add);
        add.close();
      } else if (is_full || !add.ready) {
        line.waiting.push(add);
        line.items += add.items.length;
      } else if (this.#isAhead(add)) {
        this.#setAside(add);
      } else if (this.#stays(add, line)) {
        this.#close(add);
        adds.push(add);
        items += add.items.length;
        bytes += add.bytes;
        is_full = adds.length === adds_max;
      }
    }
    return adds;
  }

  /** Whether its store would forget, for these items, others that are on their way still. */
  #isAhead({ route, items }: OpenAdd): boolean {
    const sequences = this.#sequences;
    return sequences?.stores.has(route.store_id) === true && sequences.areAhead(routeKey(route), items);
  }

  #setAside(add: OpenAdd): void {
    const key = routeKey(add.route);
    const ahead = this.#ahead.get(key);
    if (ahead === undefined) this.#ahead.set(key, [add]);
    else ahead.push(add);
  }

  /** Has the Adds for a queue looked at again that were set aside. */
  #lineUp(route_key: string): void {
    const ahead = this.#ahead.get(route_key);
    if (ahead === undefined) return;
    this.#ahead.delete(route_key);
    for (const add of ahead) this.#enqueue(add, this.#lineOf(add.key, add.route));
  }

  /** Whether an Add is in the right line still; else it goes to the other one. */
  #stays(add: OpenAdd, line: Line): boolean {
    const right = this.#lineOf(add.key, add.route);
    if (right === line) return true;
    this.#enqueue(add, right);
    return false;
  }

  /** An Add takes no further items. */
  #close(add: OpenAdd): void {
    clearTimeout(add.timer);
    if (this.#open.get(add.key) === add) this.#open.delete(add.key);
  }

  async #send(line: Line, adds: readonly OpenAdd[]): Promise<void> {
    const done = this.#begin(line);
    const request = { controller: this.#spare_controllers.pop() ?? new AbortController(), parcels: 0 };
    const { signal } = request.controller;
    // Adds that have to go by themselves after all listen each.
    setMaxListeners(0, signal);
    const contents = adds.map((add) => {
      request.parcels += add.parcels.length;
      add.request = request;
      return this.#contentOf(add.route, add.items);
    });
    const added =
      line.master === null || contents.length === 1
        ? contents.map(({ route, items, options }) => this.#client.add(route, items, { signal, ...options }))
        : this.#client.addMany(line.master, contents, signal);
    await Promise.all(adds.map((add, position) => this.#settle(add, added[position], signal)));
    for (const add of adds) add.close();
    if (!signal.aborted) this.#spare_controllers.push(request.controller);
    done();
  }

  /** A request leaves. Returns what is to be called when it has its answer. */
  #begin(line: Line): () => void {
    let is_late = false;
    line.requests += 1;
    const timer = setTimeout(() => {
      is_late = true;
      line.requests -= 1;
      line.late += 1;
      this.#lookAt(line);
    }, PATIENCE_MS);
    return () => {
      clearTimeout(timer);
      if (is_late) line.late -= 1;
      else line.requests -= 1;
      this.#lookAt(line);
    };
  }

  /** Gives each caller the outcome of his items. */
  async #settle(add: OpenAdd, answer: Promise<AddedItems> | undefined, signal: AbortSignal) {
    const { parcels } = add;
    try {
      const added = await answer;
      assert(added !== undefined, 'each Add has an answer');
      let first = 0;
      for (const parcel of parcels) {
        parcel.landed(added, first);
        first += parcel.size;
      }
    } catch (cause) {
      if (parcels.length > 1 && isRefused(cause)) await this.#sendEach(add, signal);
      else for (const parcel of parcels) parcel.failed(cause);
    }
  }

  /** What a store finds wrong with the items of one caller must not cost those of others. */
  async #sendEach(add: OpenAdd, signal: AbortSignal): Promise<void> {
    const { route, parcels } = add;
    for (const parcel of parcels) {
      if (parcel.over) continue;
      const { items, options } = this.#contentOf(route, add.itemsOf(parcel));
      try {
        parcel.landed(await this.#client.add(route, items, { signal, ...options }), 0);
      } catch (cause) {
        parcel.failed(cause);
      }
    }
  }

  #contentOf(route: Route, sent: readonly SentItem[]): OneAdd {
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

function mayLeave({ requests, late, items }: Line): boolean {
  return late < LATE_MAX && (requests === 0 || (requests < REQUESTS_MAX && items >= REQUEST_ITEMS_ENOUGH));
}

/** Whether the store took nothing, and never will. */
function isRefused(cause: unknown): boolean {
  return cause instanceof EnqueueError && !cause.outcome_unknown && !cause.retryable && !cause.passing;
}

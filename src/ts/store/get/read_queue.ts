/**
 * The part of a Get that reads: walks the index of a queue, looks into the stored bytes as far as the filters need, and copies the
 * items to hand out into the reply. Nothing is made for each item: a busy store would collect garbage most of the time.
 */

import { WorkBudget } from '../../common/work_budget.js';
import { assert } from '../../errors.js';
import { type ItemFields, ItemScan } from '../../protocol/add_request.js';
import type { CursorPair } from '../queue/cursors.js';
import type { QueueIndex } from '../queue/queue_index.js';
import { ENTRIES_MAX, ReadWindow, type Values, valueAt } from '../queue/read_window.js';
import { walkFrame } from '../reconciliation/frame_walk.js';
import { WalkedItems } from '../reconciliation/walked_items.js';
import { frameItems } from '../rpc/reply.js';
import { AppendTimes } from './append_times.js';

/** Most values that one step holds: those of other queues travel along, so few values may be much memory. */
const WINDOW_VALUES_MAX = 16;
/** A step ends once its items have so many bytes. */
const WINDOW_BYTES_MAX = 512 * 1024;
/** Most items that one Get looks at; filters may skip most of them. */
const SCANNED_ITEMS_MAX = 65_536;
/** All Gets of the process together filter and frame one full window in a callback. */
const budget = new WorkBudget(1);

/** What a Get asks for, after its cursors were reconciled. */
export interface ReadRequest {
  readonly start: CursorPair;
  readonly items_max: number;
  /** Reading stops once the items reach this; the last one may exceed it. */
  readonly bytes_max: number;
  /** The first item that came later than this stays, and those behind it. Null: no limit. */
  readonly youngest: Moment | null;
  /** Compares only the append time with `youngest`, and ignores the `atime` that a client wrote into the item. */
  readonly by_append_time?: boolean;
  /** Asks for `last_appended_ms` in the result. */
  readonly wants_append_time?: boolean;
  /** Whether the asking consumer group gets this item. The object is the same for all of them. */
  readonly wants: (item: ItemScan) => boolean;
  /** Reads the value of an instance of the queue's Paxos group. */
  readonly value: (instance: number) => Uint8Array | Promise<Uint8Array>;
  /** Reading stops once this returns true; the first step is always taken. */
  readonly expired: () => boolean;
  /** Whether the reconciliation follows what is read: the result's `walked` is empty otherwise. */
  readonly is_followed: boolean;
}

/** A time as items carry it. */
export interface Moment {
  readonly seconds: number;
  readonly milliseconds: number;
}

/** What a Get answers with. */
export interface ReadResult {
  /** Items to hand out, */
  readonly items: number;
  /** their bytes as they are stored, */
  readonly item_bytes: number;
  /** and as they begin the body of the reply. */
  readonly frames: readonly Uint8Array[];
  /** These items, as the frames have them, and those that the filters passed over. */
  readonly walked: WalkedItems;
  readonly end: CursorPair;
  /** Items that the filters passed over. */
  readonly skipped_items: number;
  /** Why there are no more. A moment: that of the next item, which is younger than was asked for. */
  readonly ended_by: 'end_of_queue' | 'limit' | Moment;
  /** When the last delivered item was appended, in milliseconds since 1970. Null without items, or unless requested. */
  readonly last_appended_ms: number | null;
}

/** Reads items after `start`. Rejects with what `value` rejects with. */
export function readQueue(index: QueueIndex, request: ReadRequest): Promise<ReadResult> {
  return ReadWindow.with(async (window) => {
    const reader = new Reader(request);
    while (reader.wantsMore()) {
      const bytes_wanted = Math.min(request.bytes_max - reader.item_bytes, WINDOW_BYTES_MAX);
      index.readInto(window, reader.next, request.items_max - reader.items, bytes_wanted);
      if (window.length === 0) return reader.result('end_of_queue');
      const values = await reader.valuesOf(window);
      await budget.spend(Math.max(window.length / ENTRIES_MAX, window.item_bytes / WINDOW_BYTES_MAX));
      const younger = reader.take(window, values);
      if (younger !== null) return reader.result(younger);
    }
    return reader.result('limit');
  });
}

/** What a queue has behind `start` where it has nothing. */
export function nothingRead(start: CursorPair): ReadResult {
  const nothing = { items: 0, item_bytes: 0, frames: [], walked: new WalkedItems(), skipped_items: 0 };
  return { end: start, ended_by: 'end_of_queue', last_appended_ms: null, ...nothing };
}

class Reader {
  items = 0;
  item_bytes = 0;
  next: number;
  readonly #frames: Uint8Array[] = [];
  readonly #walked = new WalkedItems();
  #scanned_items = 0;
  #last_appended_ms: number | null = null;
  /** The last value of a window often goes on in the next one. */
  #values: Values = new Map();
  readonly #item = new ItemScan();
  readonly #append_times = new AppendTimes();
  readonly #request: ReadRequest;

  constructor(request: ReadRequest) {
    this.#request = request;
    // Items up to `prev` were acknowledged: never hand them out again, wherever `next` stands.
    this.next = Math.max(request.start.next, request.start.prev);
  }

  wantsMore(): boolean {
    const { items_max, bytes_max, expired } = this.#request;
    if (this.items >= items_max || this.item_bytes >= bytes_max) return false;
    return this.#scanned_items === 0 || (this.#scanned_items < SCANNED_ITEMS_MAX && !expired());
  }

  /** The values that the items of `window` lie in; cuts it before there are too many. */
  valuesOf(window: ReadWindow): Values | Promise<Values> {
    const values = new Map<number, Uint8Array>();
    const slow: Promise<void>[] = [];
    let instance_before = -1;
    for (let i = 0; i < window.length; i += 1) {
      const instance = window.instances[i] ?? 0;
      if (instance === instance_before) continue;
      instance_before = instance;
      if (values.size + slow.length === WINDOW_VALUES_MAX) {
        window.cutAt(i);
        break;
      }
      const value = this.#values.get(instance) ?? this.#request.value(instance);
      if (value instanceof Uint8Array) values.set(instance, value);
      else slow.push(value.then((bytes) => void values.set(instance, bytes)));
    }
    return slow.length === 0 ? values : Promise.all(slow).then(() => values);
  }

  /** Takes the items of `window`. Reading ends before the one whose moment is returned; null: before none. */
  take(window: ReadWindow, values: Values): Moment | null {
    this.#values = values;
    const younger = this.#filter(window, values);
    const frame = frameItems(window, values);
    if (frame.length > 0 && this.#request.wants_append_time === true) {
      const last = window.wanted.lastIndexOf(1, window.length - 1);
      const value = valueAt(values, window.instances[last]);
      // The filter may already have looked up a later item, and `AppendTimes` only moves forward.
      this.#last_appended_ms = new AppendTimes().of(value, window.offsets[last] ?? 0);
    }
    if (frame.length > 0) this.#frames.push(frame);
    if (this.#request.is_followed) walkFrame(window, values, frame, this.#walked);
    this.#scanned_items += window.length;
    if (window.length > 0) this.next = window.cursors[window.length - 1] ?? 0;
    return younger;
  }

  /** Marks the items that are wanted. Cuts the window before the first one that is too young, whose moment is returned. */
  #filter(window: ReadWindow, values: Values): Moment | null {
    const { youngest, wants } = this.#request;
    const item = this.#item;
    for (let i = 0; i < window.length; i += 1) {
      const value = valueAt(values, window.instances[i]);
      const offset = window.offsets[i] ?? 0;
      const length = window.lengths[i] ?? 0;
      assert(offset + length <= value.length, 'an item lies within its value');
      item.read(value, offset, offset + length);
      const later = youngest === null ? null : this.#laterThan(youngest, item, value, offset);
      if (later !== null) {
        window.cutAt(i);
        return later;
      }
      const is_wanted = wants(item);
      window.wanted[i] = is_wanted ? 1 : 0;
      window.cursor_starts[i] = item.cursor_start;
      window.cursor_ends[i] = item.cursor_end;
      if (!is_wanted) continue;
      this.items += 1;
      this.item_bytes += length;
    }
    return null;
  }

  /**
   * Where an item is too young, when it came: by its own atime or by the store's clock, whichever is earlier. A client whose
   * clock is ahead would otherwise block the queue until then.
   */
  #laterThan(youngest: Moment, { atime, atime_ms }: ItemFields, value: Uint8Array, offset: number): Moment | null {
    const { by_append_time = false } = this.#request;
    if (!by_append_time && !isLater(atime, atime_ms, youngest)) return null;
    const appended = momentOf(this.#append_times.of(value, offset));
    if (!isLater(appended.seconds, appended.milliseconds, youngest)) return null;
    return by_append_time || isLater(atime, atime_ms, appended) ? appended : { seconds: atime, milliseconds: atime_ms };
  }

  result(ended_by: ReadResult['ended_by']): ReadResult {
    return {
      items: this.items,
      item_bytes: this.item_bytes,
      frames: this.#frames,
      walked: this.#walked,
      end: { prev: this.#request.start.prev, next: this.next },
      skipped_items: this.#scanned_items - this.items,
      ended_by,
      last_appended_ms: this.#last_appended_ms,
    };
  }
}

/** Converts milliseconds since 1970. */
export function momentOf(time_ms: number): Moment {
  return { seconds: Math.floor(time_ms / 1_000), milliseconds: time_ms % 1_000 };
}

function isLater(seconds: number, milliseconds: number, than: Moment): boolean {
  return seconds === than.seconds ? milliseconds > than.milliseconds : seconds > than.seconds;
}

/**
 * Reads items for a Get: walks the queue's index, parses the stored bytes as far as the filters need, and copies the
 * matching items into the reply. It allocates nothing per item, because garbage collection would dominate a busy store.
 * The reply cannot be a slice of the log, because the wire protocol puts each item's cursor inside the item.
 *
 * Items are read in batches called windows (../queue/read_window.ts). A window lists where each of its items lies in the
 * log: in which Paxos value (the batch of commands chosen for one instance), and at which offset.
 */

import { WorkBudget } from '../../../common/throttling/work_budget.js';
import { assert } from '../../../errors.js';
import { type ItemFields, ItemScan } from '../../../protocol/add_request.js';
import type { CursorPair } from '../queue/cursors.js';
import type { QueueIndex } from '../queue/queue_index.js';
import { ENTRIES_MAX, ReadWindow, type Values, valueAt } from '../queue/read_window.js';
import { walkFrame } from '../reconciliation/frame_walk.js';
import { WalkedItems } from '../reconciliation/walked_items.js';
import { frameItems } from '../reply.js';
import { AppendTimes } from './append_times.js';

/** Maximum number of Paxos values in one window. A value also holds other queues' items, so it can be large. */
const WINDOW_VALUES_MAX = 16;
/** A window ends once its items reach this size. */
const WINDOW_BYTES_MAX = 512 * 1024;
/** Maximum number of items that one Get scans, including those that the filters skip. */
const SCANNED_ITEMS_MAX = 65_536;
/** Limits all Gets of the process to one full window per event-loop callback, so that other work is not starved. */
const budget = new WorkBudget(1);

/** The parameters of {@link readQueue}. */
export interface ReadRequest {
  readonly start: CursorPair;
  readonly items_max: number;
  /** Reading stops after this many items, including those that the filters skip. */
  readonly scanned_max?: number | undefined;
  /** Reading stops once the items reach this size. The last item may exceed it. */
  readonly bytes_max: number;
  /** Reading stops before the first item that is newer than this. Null means no limit. */
  readonly cutoff: Timestamp | null;
  /** Compares only the append time with `cutoff`, and ignores the `atime` that a client wrote into the item. */
  readonly by_append_time?: boolean;
  /** Asks for `last_appended_ms` in the result. */
  readonly wants_append_time?: boolean;
  /** Whether to deliver an item. The `item` object is reused, so do not keep it. */
  readonly wants: (item: ItemScan) => boolean;
  /** Reads the value of an instance of the queue's Paxos group. */
  readonly value: (instance: number) => Uint8Array | Promise<Uint8Array>;
  /** Reading stops once this returns true. The first window is always read. */
  readonly expired: () => boolean;
  /**
   * Whether to record the cursor and checksum of every scanned item in the result's `walked`. Reconciliation uses them
   * to check that the delivered items equal the appended ones.
   */
  readonly is_reconciled: boolean;
}

/** A wall-clock time in the format of an item's `atime` and `atime_ms`. */
export interface Timestamp {
  readonly seconds: number;
  readonly milliseconds: number;
}

/** The result of {@link readQueue}. */
export interface ReadResult {
  /** Number of items to deliver. */
  readonly items: number;
  /** Their total size as stored. */
  readonly item_bytes: number;
  /** The items, encoded as the start of a GetResponse. */
  readonly frames: readonly Uint8Array[];
  /** The cursor and checksum of every item that was delivered or skipped. Empty unless `is_reconciled` is set. */
  readonly walked: WalkedItems;
  readonly end: CursorPair;
  /** Number of items that the filters skipped. */
  readonly skipped_items: number;
  /** Why reading stopped. A timestamp is the time of the next item, which is newer than `cutoff`. */
  readonly ended_by: 'end_of_queue' | 'limit' | Timestamp;
  /** When the last delivered item was appended, in milliseconds since 1970. Null without items, or unless requested. */
  readonly last_appended_ms: number | null;
}

/** Reads items after `request.start`. Rejects if `request.value` does. */
export function readQueue(index: QueueIndex, request: ReadRequest): Promise<ReadResult> {
  return ReadWindow.with(async (window) => {
    const reader = new Reader(request);
    while (reader.wantsMore()) {
      const bytes_wanted = Math.min(request.bytes_max - reader.item_bytes, WINDOW_BYTES_MAX);
      index.readInto(window, reader.next, reader.items_wanted, bytes_wanted);
      if (window.length === 0) return reader.result('end_of_queue');
      const values = await reader.valuesOf(window);
      await budget.spend(Math.max(window.length / ENTRIES_MAX, window.item_bytes / WINDOW_BYTES_MAX));
      const blocked_at = reader.take(window, values);
      if (blocked_at !== null) return reader.result(blocked_at);
    }
    return reader.result('limit');
  });
}

/** The result of reading a queue that has no items after `start`. */
export function emptyReadResult(start: CursorPair): ReadResult {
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
  /**
   * The Paxos values of the previous window. A window often ends in the middle of a value, so the next window needs
   * that value too, and finds it here instead of reading it from the log again.
   */
  #values: Values = new Map();
  readonly #item = new ItemScan();
  readonly #append_times = new AppendTimes();
  readonly #request: ReadRequest;

  constructor(request: ReadRequest) {
    this.#request = request;
    // Items up to `prev` are acknowledged and must not be delivered again, even if `next` is lower.
    this.next = Math.max(request.start.next, request.start.prev);
  }

  get items_wanted(): number {
    const { items_max, scanned_max = Number.POSITIVE_INFINITY } = this.#request;
    return Math.min(items_max - this.items, scanned_max - this.#scanned_items);
  }

  wantsMore(): boolean {
    const { bytes_max, expired } = this.#request;
    if (this.items_wanted <= 0 || this.item_bytes >= bytes_max) return false;
    return this.#scanned_items === 0 || (this.#scanned_items < SCANNED_ITEMS_MAX && !expired());
  }

  /** Loads the values that hold the window's items. Truncates the window at `WINDOW_VALUES_MAX` values. */
  valuesOf(window: ReadWindow): Values | Promise<Values> {
    const values = new Map<number, Uint8Array>();
    const pending: Promise<void>[] = [];
    let previous_instance = -1;
    for (let i = 0; i < window.length; i += 1) {
      const instance = window.instances[i] ?? 0;
      if (instance === previous_instance) continue;
      previous_instance = instance;
      if (values.size + pending.length === WINDOW_VALUES_MAX) {
        window.cutAt(i);
        break;
      }
      const value = this.#values.get(instance) ?? this.#request.value(instance);
      if (value instanceof Uint8Array) values.set(instance, value);
      else pending.push(value.then((bytes) => void values.set(instance, bytes)));
    }
    return pending.length === 0 ? values : Promise.all(pending).then(() => values);
  }

  /**
   * Filters the items of a window, and encodes the matching ones for the reply. Returns the time of the first item that
   * is newer than the cutoff, or null.
   */
  take(window: ReadWindow, values: Values): Timestamp | null {
    this.#values = values;
    const blocked_at = this.#filter(window, values);
    const frame = frameItems(window, values);
    if (frame.length > 0 && this.#request.wants_append_time === true) {
      const last = window.wanted.lastIndexOf(1, window.length - 1);
      const value = valueAt(values, window.instances[last]);
      // Use a new `AppendTimes`: it can only search forward, and `#filter` may have moved `#append_times` past this
      // item.
      this.#last_appended_ms = new AppendTimes().of(value, window.offsets[last] ?? 0);
    }
    if (frame.length > 0) this.#frames.push(frame);
    if (this.#request.is_reconciled) walkFrame(window, values, frame, this.#walked);
    this.#scanned_items += window.length;
    if (window.length > 0) this.next = window.cursors[window.length - 1] ?? 0;
    return blocked_at;
  }

  /** Marks the items to deliver. Truncates the window at the first item newer than the cutoff, and returns its time. */
  #filter(window: ReadWindow, values: Values): Timestamp | null {
    const { cutoff, wants } = this.#request;
    const item = this.#item;
    for (let i = 0; i < window.length; i += 1) {
      const value = valueAt(values, window.instances[i]);
      const offset = window.offsets[i] ?? 0;
      const length = window.lengths[i] ?? 0;
      assert(offset + length <= value.length, 'an item lies within its value');
      item.read(value, offset, offset + length);
      const later = cutoff === null ? null : this.#laterThan(cutoff, item, value, offset);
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
   * Returns the item's time if it is later than `cutoff`, otherwise null. That time is the earlier of its `atime` and
   * its append time, so that a producer whose clock runs ahead cannot block the queue.
   */
  #laterThan(cutoff: Timestamp, { atime, atime_ms }: ItemFields, value: Uint8Array, offset: number): Timestamp | null {
    const { by_append_time = false } = this.#request;
    if (!by_append_time && !isLater(atime, atime_ms, cutoff)) return null;
    const appended = toTimestamp(this.#append_times.of(value, offset));
    if (!isLater(appended.seconds, appended.milliseconds, cutoff)) return null;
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
export function toTimestamp(time_ms: number): Timestamp {
  return { seconds: Math.floor(time_ms / 1_000), milliseconds: time_ms % 1_000 };
}

function isLater(seconds: number, milliseconds: number, than: Timestamp): boolean {
  return seconds === than.seconds ? milliseconds > than.milliseconds : seconds > than.seconds;
}

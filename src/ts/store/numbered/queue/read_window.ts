import { viewOf } from '../../../common/encoding/data_view.js';
import { assert } from '../../../errors.js';

/** Maximum number of items that a Get reads before it yields to the event loop, so that leases can be renewed. */
export const ENTRIES_MAX = 1_024;
/**
 * Maximum number of idle `ReadWindow` objects kept for reuse. Several are in use at once only while Gets wait for the
 * disk or have yielded to the event loop.
 */
const SPARES_MAX = 8;
const spares: ReadWindow[] = [];

/** The Paxos values that contain the items of a window, by instance. */
export type Values = ReadonlyMap<number, Uint8Array>;

/** Returns the value of an instance that has items in the window. */
export function valueAt(values: Values, instance: number | undefined): Uint8Array {
  const value = values.get(instance ?? -1);
  assert(value !== undefined, 'the value of every item in the window has been read');
  return value;
}

/** Caches a view of the value that holds the current item. Consecutive items are usually in the same value. */
export class CurrentValue {
  readonly #values: Values;
  #instance = -1;
  #view: DataView = new DataView(new ArrayBuffer(0));

  constructor(values: Values) {
    this.#values = values;
  }

  of({ instances }: ReadWindow, i: number): DataView {
    const instance = instances[i] ?? -1;
    if (instance !== this.#instance) {
      this.#instance = instance;
      this.#view = viewOf(valueAt(this.#values, instance));
    }
    return this.#view;
  }
}

/**
 * A batch of items that a Get is reading: their locations from the queue index, and the results of scanning them. It
 * uses columns because per-item objects would survive V8's minor GCs, which copy every surviving object.
 */
export class ReadWindow {
  readonly cursors = new Float64Array(ENTRIES_MAX);
  readonly instances = new Float64Array(ENTRIES_MAX);
  /** Offset of each item in the value of its instance. */
  readonly offsets = new Uint32Array(ENTRIES_MAX);
  readonly lengths = new Uint32Array(ENTRIES_MAX);
  /** 1 if the item is delivered to the consumer group, 0 if it is filtered out. */
  readonly wanted = new Uint8Array(ENTRIES_MAX);
  /** The byte range of each item's stored `cursor_id` field, relative to the start of the item. */
  readonly cursor_starts = new Uint32Array(ENTRIES_MAX);
  readonly cursor_ends = new Uint32Array(ENTRIES_MAX);
  length = 0;
  /** Total size of the items. */
  item_bytes = 0;

  /** Lends a pooled window to `use` until its promise settles. The window may still hold data from an earlier Get. */
  static async with<T>(use: (window: ReadWindow) => Promise<T>): Promise<T> {
    const window = spares.pop() ?? new ReadWindow();
    try {
      return await use(window);
    } finally {
      if (spares.length < SPARES_MAX) spares.push(window);
    }
  }

  clear(): void {
    this.length = 0;
    this.item_bytes = 0;
  }

  /** Appends an item. The window holds at most `ENTRIES_MAX` items. */
  add(cursor: number, instance: number, offset: number, item_bytes: number): void {
    const at = this.length;
    this.cursors[at] = cursor;
    this.instances[at] = instance;
    this.offsets[at] = offset;
    this.lengths[at] = item_bytes;
    this.length = at + 1;
    this.item_bytes += item_bytes;
  }

  /** Truncates the window to `length` items. */
  cutAt(length: number): void {
    while (this.length > length) {
      this.length -= 1;
      this.item_bytes -= this.lengths[this.length] ?? 0;
    }
  }
}

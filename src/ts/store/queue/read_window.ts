import { assert } from '../../errors.js';
import { viewOf } from './item_checksum.js';

/** Most items that a Get reads before it lets others run: leases are renewed there. */
export const ENTRIES_MAX = 1_024;
/** Windows that stay for the next Gets. More are at work only while Gets wait for the disk or for their turn. */
const SPARES_MAX = 8;
const spares: ReadWindow[] = [];

/** What the items of a window lie in, by instance. */
export type Values = ReadonlyMap<number, Uint8Array>;

/** The value of an instance that has items in the window. */
export function valueAt(values: Values, instance: number | undefined): Uint8Array {
  const value = values.get(instance ?? -1);
  assert(value !== undefined, 'the values of a window were read');
  return value;
}

/** The value that item after item of a window lies in, as a view: most lie in that of the item before. */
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
 * The items that a Get is reading, in columns: where they are by the index of their queue, and what was found there. An object for each
 * item would outlive V8's small collections, which copy whatever does.
 */
export class ReadWindow {
  readonly cursors = new Float64Array(ENTRIES_MAX);
  readonly instances = new Float64Array(ENTRIES_MAX);
  /** Of the item's bytes in the value of its instance. */
  readonly offsets = new Uint32Array(ENTRIES_MAX);
  readonly lengths = new Uint32Array(ENTRIES_MAX);
  /** Whether the consumer group gets the item: 1 or 0. */
  readonly wanted = new Uint8Array(ENTRIES_MAX);
  /** The byte range of its own cursor_id, from the first byte of the item on. */
  readonly cursor_starts = new Uint32Array(ENTRIES_MAX);
  readonly cursor_ends = new Uint32Array(ENTRIES_MAX);
  length = 0;
  /** Of all its items. */
  item_bytes = 0;

  /** A window for as long as `use` goes on. It may hold what an earlier Get left there. */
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

  /** There is room for `ENTRIES_MAX` of them. */
  add(cursor: number, instance: number, offset: number, item_bytes: number): void {
    const at = this.length;
    this.cursors[at] = cursor;
    this.instances[at] = instance;
    this.offsets[at] = offset;
    this.lengths[at] = item_bytes;
    this.length = at + 1;
    this.item_bytes += item_bytes;
  }

  /** Leaves the items from this one on out. */
  cutAt(length: number): void {
    while (this.length > length) {
      this.length -= 1;
      this.item_bytes -= this.lengths[this.length] ?? 0;
    }
  }
}

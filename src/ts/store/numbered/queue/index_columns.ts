/** Column storage for one chunk of a queue index. A column uses 1, 2 or 4 bytes per value; all share one buffer. */

type Column = Uint8Array<ArrayBuffer> | Uint16Array<ArrayBuffer> | Uint32Array<ArrayBuffer>;

/** The columns of a chunk. Cursors and instances are relative to the chunk's `cursor_base` and `instance_base`. */
export interface Columns {
  readonly cursors: Column;
  readonly instances: Column;
  readonly offsets: Column;
  readonly lengths: Column;
  readonly checksums: Column;
}

/** Bytes per value in each column. */
type Widths = Readonly<Record<keyof Columns, number>>;

const WIDEST: Widths = { cursors: 4, instances: 4, offsets: 4, lengths: 4, checksums: 4 };
const EMPTY = new Uint8Array(0);

/** Columns with a capacity of zero. */
export const NO_COLUMNS: Columns = {
  cursors: EMPTY,
  instances: EMPTY,
  offsets: EMPTY,
  lengths: EMPTY,
  checksums: EMPTY,
};

/** Copies the columns into ones that can hold `entries` values of up to 32 bits. */
export function enlarged(columns: Columns, entries: number): Columns {
  return copied(columns, entries, WIDEST);
}

/** Copies the first `count` entries into the narrowest columns that can hold their values. */
export function narrowed(columns: Columns, count: number): Columns {
  return copied(columns, count, {
    cursors: widthOf(columns.cursors, count),
    instances: widthOf(columns.instances, count),
    offsets: widthOf(columns.offsets, count),
    lengths: widthOf(columns.lengths, count),
    checksums: widthOf(columns.checksums, count),
  });
}

/**
 * Frees the columns' memory promptly and leaves them empty. The transfer moves the memory to a new, unreferenced
 * buffer, which V8's next minor GC frees. The old buffer would have to wait for a major GC, which may be minutes away.
 */
export function release({ cursors }: Columns): void {
  structuredClone(null, { transfer: [cursors.buffer] });
}

/** Copies up to `capacity` entries into new columns. */
function copied(columns: Columns, capacity: number, widths: Widths): Columns {
  const bytes = Object.values(widths).reduce((sum, width) => sum + aligned(width * capacity), 0);
  const buffer = new ArrayBuffer(bytes);
  let start = 0;
  const copyColumn = (values: Column, width: number): Column => {
    const Numbers = width === 1 ? Uint8Array : width === 2 ? Uint16Array : Uint32Array;
    const column = new Numbers(buffer, start, capacity);
    column.set(values.subarray(0, capacity));
    start += aligned(width * capacity);
    return column;
  };
  return {
    cursors: copyColumn(columns.cursors, widths.cursors),
    instances: copyColumn(columns.instances, widths.instances),
    offsets: copyColumn(columns.offsets, widths.offsets),
    lengths: copyColumn(columns.lengths, widths.lengths),
    checksums: copyColumn(columns.checksums, widths.checksums),
  };
}

function widthOf(column: Column, count: number): number {
  let bits = 0;
  for (let at = 0; at < count; at += 1) bits |= column[at] ?? 0;
  if (bits >>> 8 === 0) return 1;
  return bits >>> 16 === 0 ? 2 : 4;
}

function aligned(bytes: number): number {
  return (bytes + 3) & ~3;
}

/** The numbers of a chunk of a queue's index, in columns whose values take 1, 2 or 4 bytes each. All of them lie in one buffer. */

type Column = Uint8Array<ArrayBuffer> | Uint16Array<ArrayBuffer> | Uint32Array<ArrayBuffer>;

/** Cursors and instances are relative to the bases of the chunk. */
export interface Columns {
  readonly cursors: Column;
  readonly instances: Column;
  readonly offsets: Column;
  readonly lengths: Column;
  readonly checksums: Column;
}

/** Bytes of a value of each column. */
type Widths = Readonly<Record<keyof Columns, number>>;

const WIDEST: Widths = { cursors: 4, instances: 4, offsets: 4, lengths: 4, checksums: 4 };
const NOTHING = new Uint8Array(0);

export const NO_COLUMNS: Columns = {
  cursors: NOTHING,
  instances: NOTHING,
  offsets: NOTHING,
  lengths: NOTHING,
  checksums: NOTHING,
};

/** The same with room for so many entries, of any value below 2³². */
export function enlarged(columns: Columns, entries: number): Columns {
  return copied(columns, entries, WIDEST);
}

/** The first `count` entries, which take as few bytes as the largest values need. */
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
 * Gives the memory of these columns back soon; they are empty afterwards. It moves to a new buffer that nobody holds, which V8's next small
 * collection frees. The old one would wait for a collection of the whole heap, which may be minutes away.
 */
export function release({ cursors }: Columns): void {
  structuredClone(null, { transfer: [cursors.buffer] });
}

/** As many of the entries as there is room for. */
function copied(columns: Columns, room: number, widths: Widths): Columns {
  const bytes = Object.values(widths).reduce((sum, width) => sum + aligned(width * room), 0);
  const buffer = new ArrayBuffer(bytes);
  let start = 0;
  const place = (values: Column, width: number): Column => {
    const Numbers = width === 1 ? Uint8Array : width === 2 ? Uint16Array : Uint32Array;
    const column = new Numbers(buffer, start, room);
    column.set(values.subarray(0, room));
    start += aligned(width * room);
    return column;
  };
  return {
    cursors: place(columns.cursors, widths.cursors),
    instances: place(columns.instances, widths.instances),
    offsets: place(columns.offsets, widths.offsets),
    lengths: place(columns.lengths, widths.lengths),
    checksums: place(columns.checksums, widths.checksums),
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

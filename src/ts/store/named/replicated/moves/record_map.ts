/** Maps the places of records in the log of a move's source to those of their copies in the log of its target. */

import type { MoveCommand } from '../../../../protocol/messages.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import type { CommandContext } from '../leases/command.js';
import type { MessageRef, RecordLocation } from '../leases/message_ref.js';
import type { RecordCopy } from '../leases/message_table.js';

/** The byte offset of each field of a row. The instance is an f64, and the rest have 32 bits. */
const Field = { source_instance: 0, source_offset: 8, offset: 12, checksum: 16 } as const;
const ROW_BYTES = 20;

/** The start of a record in a log. */
export type LogPlace = Pick<RecordLocation, 'instance' | 'offset'>;

/** The rows of the records that one command has brought. They never change, so a snapshot shares them. */
interface Page {
  readonly instance: number;
  readonly rows: DataView;
}

/** Orders the records of a log. */
export function comparePlaces(one: LogPlace, other: LogPlace): number {
  return one.instance - other.instance || one.offset - other.offset;
}

/** The records that have arrived, in the order of the source's log. */
export class RecordMap {
  count = 0;
  record_bytes = 0;
  readonly #pages: Page[] = [];
  /** Where the last search ended. The next reference usually has the following row. */
  #page: Page | undefined;
  #at = 0;

  get state_bytes(): number {
    return this.count * ROW_BYTES;
  }

  /** The lowest instance that holds a copy, or Infinity. */
  get first_instance(): number {
    return this.#pages[0]?.instance ?? Number.POSITIVE_INFINITY;
  }

  /** The place of the last record in the source's log. */
  get last(): LogPlace {
    const rows = this.#pages.at(-1)?.rows;
    return rows === undefined ? { instance: 0, offset: 0 } : sourceAt(rows, rows.byteLength - ROW_BYTES);
  }

  /** Adds the records of the current command, which has at least one. */
  add({ records, instances, offsets }: MoveCommand, now: CommandContext): void {
    const rows = new DataView(new ArrayBuffer(records.length * ROW_BYTES));
    let instance = 0;
    for (const [index, record] of records.entries()) {
      const [at, copy] = [index * ROW_BYTES, now.locate(record)];
      rows.setFloat64(at + Field.source_instance, instances[index] ?? 0, true);
      rows.setUint32(at + Field.source_offset, offsets[index] ?? 0, true);
      rows.setUint32(at + Field.offset, copy.offset, true);
      rows.setInt32(at + Field.checksum, copy.checksum, true);
      instance = copy.instance;
      this.record_bytes += record.length;
    }
    this.count += records.length;
    this.#pages.push({ instance, rows });
  }

  /** Returns the copy of a reference's record, or undefined if it is missing or has another checksum. */
  copyOf(ref: MessageRef): RecordCopy | undefined {
    this.#at += ROW_BYTES;
    if (!this.#isAt(ref)) this.#seek(ref);
    if (this.#page === undefined || !this.#isAt(ref)) return undefined;
    const { rows, instance } = this.#page;
    const { position, id, checksum } = ref;
    const at = this.#at;
    if (rows.getInt32(at + Field.checksum, true) !== checksum) return undefined;
    return { position, id, instance, offset: rows.getUint32(at + Field.offset, true), checksum };
  }

  /** Writes `record_bytes u64 | pages u32 | pages x (instance u64 | bytes u32 | rows)`. */
  encode(writer: SectionWriter): void {
    writer.reserve(12 + 12 * this.#pages.length);
    writer.u64(this.record_bytes).u32(this.#pages.length);
    for (const { instance, rows } of this.#pages)
      writer.u64(instance).u32(rows.byteLength).attach(new Uint8Array(rows.buffer));
  }

  /** Fills an empty map. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.record_bytes = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) {
      const [instance, rows] = [reader.u64(), new DataView(new Uint8Array(reader.sized()).buffer)];
      this.#pages.push({ instance, rows });
      this.count += rows.byteLength / ROW_BYTES;
    }
  }

  #isAt(place: LogPlace): boolean {
    const rows = this.#page?.rows;
    return rows !== undefined && this.#at < rows.byteLength && comparePlaces(sourceAt(rows, this.#at), place) === 0;
  }

  #seek(place: LogPlace): void {
    const isReached = (page: Page | undefined, row: number): boolean =>
      page !== undefined && comparePlaces(sourceAt(page.rows, row * ROW_BYTES), place) <= 0;
    const page = this.#pages[lastWhere(this.#pages.length, (index) => isReached(this.#pages[index], 0))];
    this.#page = page;
    this.#at = ROW_BYTES * lastWhere((page?.rows.byteLength ?? 0) / ROW_BYTES, (row) => isReached(page, row));
  }
}

function sourceAt(rows: DataView, at: number): LogPlace {
  return {
    instance: rows.getFloat64(at + Field.source_instance, true),
    offset: rows.getUint32(at + Field.source_offset, true),
  };
}

/** The last index for which a condition holds, or 0 if there is none. It must hold for all lower indexes too. */
function lastWhere(count: number, holds: (index: number) => boolean): number {
  let low = 0;
  for (let high = count - 1; low < high; ) {
    const middle = (low + high + 1) >>> 1;
    if (holds(middle)) low = middle;
    else high = middle - 1;
  }
  return low;
}

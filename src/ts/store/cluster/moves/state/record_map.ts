/** Maps the places of records in the log of a move's source to those of their copies in the log of its target. */

import type { MoveCommand } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import type { CommandContext } from '../../../queue/command.js';
import { REF_BYTES, type RecordLocation, RefField, readRef, writeRef } from '../../../queue/tables/message_ref.js';
import { MessageTable, type Relocatable } from '../../../queue/tables/message_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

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

const NO_PAGE: Page = { instance: 0, rows: new DataView(new ArrayBuffer(0)) };

/** Orders the records of a log. */
export function comparePlaces(one: LogPlace, other: LogPlace): number {
  return one.instance - other.instance || one.offset - other.offset;
}

/** The records that have arrived, in the order of the source's log. */
export class RecordMap {
  count = 0;
  record_bytes = 0;
  readonly #pages: Page[] = [];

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
      const at = index * ROW_BYTES;
      const copy = now.locate(record);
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

  /** Points all references of a table to the copies. Throws QueueError if one is missing or has another checksum. */
  redirect(table: Relocatable): void {
    // Requests wait meanwhile, and an object for each reference of a backlog would take several times as long.
    if (table instanceof MessageTable) for (const refs of table.editLocations()) this.#redirectEncoded(refs);
    else {
      const encoded = new DataView(new ArrayBuffer(REF_BYTES));
      for (const ref of table.olderThan(Number.POSITIVE_INFINITY)) {
        writeRef(encoded, 0, ref);
        this.#redirectEncoded(encoded);
        table.relocate(readRef(encoded, 0, 0));
      }
    }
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
      const instance = reader.u64();
      const rows = new DataView(new Uint8Array(reader.sized()).buffer);
      this.#pages.push({ instance, rows });
      this.count += rows.byteLength / ROW_BYTES;
    }
  }

  #redirectEncoded(refs: DataView): void {
    let page = NO_PAGE;
    let row = 0;
    let end = 0;
    for (let at = 0, size = refs.byteLength; at < size; at += REF_BYTES) {
      const instance = refs.getFloat64(at + RefField.instance, true);
      const offset = refs.getUint32(at + RefField.offset, true);
      if (instance === Number.POSITIVE_INFINITY) continue;
      // The next reference usually has the following row.
      row += ROW_BYTES;
      if (row >= end || !isAt(page.rows, row, instance, offset)) {
        [page, row] = this.#seek({ instance, offset });
        end = page.rows.byteLength;
        checkArgument(row < end && isAt(page.rows, row, instance, offset), 'a copied record is missing');
      }
      if (page.rows.getInt32(row + Field.checksum, true) !== refs.getInt32(at + RefField.checksum, true))
        throw new QueueError('invalid_argument', 'a copied record differs from its original');
      refs.setFloat64(at + RefField.instance, page.instance, true);
      refs.setUint32(at + RefField.offset, page.rows.getUint32(row + Field.offset, true), true);
    }
  }

  /** Finds the last row that is not after a place, as its page and its byte offset there. */
  #seek(place: LogPlace): [Page, number] {
    const isReached = (page: Page | undefined, row: number): boolean =>
      page !== undefined && comparePlaces(sourceAt(page.rows, row * ROW_BYTES), place) <= 0;
    const page = this.#pages[lastWhere(this.#pages.length, (index) => isReached(this.#pages[index], 0))] ?? NO_PAGE;
    return [page, ROW_BYTES * lastWhere(page.rows.byteLength / ROW_BYTES, (row) => isReached(page, row))];
  }
}

function isAt(rows: DataView, at: number, instance: number, offset: number): boolean {
  return (
    rows.getUint32(at + Field.source_offset, true) === offset &&
    rows.getFloat64(at + Field.source_instance, true) === instance
  );
}

function sourceAt(rows: DataView, at: number): LogPlace {
  return {
    instance: rows.getFloat64(at + Field.source_instance, true),
    offset: rows.getUint32(at + Field.source_offset, true),
  };
}

/** The last index for which a condition is true, or 0 if there is none. It must be true for all lower indexes too. */
function lastWhere(count: number, isTrue: (index: number) => boolean): number {
  let low = 0;
  for (let high = count - 1; low < high; ) {
    const middle = (low + high + 1) >>> 1;
    if (isTrue(middle)) low = middle;
    else high = middle - 1;
  }
  return low;
}

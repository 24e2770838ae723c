import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { MessageRef, RecordLocation } from './message_ref.js';
import { MessageTable } from './message_table.js';

/** The fields of a reference that can hold a column. */
type Field = Exclude<keyof MessageRef, 'kind_hash'>;

/** A copy of a row of a {@link RowTable}. A change takes effect when the row is put back. */
export type Row<Columns> = { readonly key: number } & { -readonly [Name in keyof Columns]: number };

/** The columns of a row that refers to a record in the log. */
export const LOCATION = { instance: 'instance', offset: 'offset', length: 'length', checksum: 'checksum' } as const;

/** The `LOCATION` of a row that has no record. */
export const NO_RECORD: RecordLocation = { instance: Number.POSITIVE_INFINITY, offset: 0, length: 0, checksum: 0 };

/** The record of a row, or null if it has none. */
export function locationOf(row: RecordLocation): RecordLocation | null {
  return row.instance === NO_RECORD.instance ? null : row;
}

/**
 * A table of rows of numbers, ordered by a key. Each column is stored in a field of a message reference, so rows cost no
 * objects and a snapshot copies none of them. The fields `offset`, `length` and `attempts` hold a u32, `checksum` an
 * i32, and the others an f64. The field `instance` is only for `LOCATION`.
 */
export class RowTable<Columns extends Readonly<Record<string, Exclude<Field, 'position'>>>> {
  /** The stored form of the rows. Its positions are their keys. */
  readonly refs: MessageTable;
  readonly #columns: readonly { readonly name: string; readonly field: Field }[];

  /** `columns` has the field that stores each column. Tables with different ranges of keys may share `refs`. */
  constructor(columns: Columns, refs = new MessageTable()) {
    this.#columns = Object.entries(columns).map(([name, field]) => ({ name, field }));
    this.refs = refs;
  }

  get count(): number {
    return this.refs.count;
  }

  /** The size with which the table counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.refs.state_bytes;
  }

  /** The highest key, or 0 if the table is empty. */
  get last_key(): number {
    return this.refs.last_position;
  }

  has(key: number): boolean {
    return this.refs.has(key);
  }

  get(key: number): Row<Columns> | undefined {
    const ref = this.refs.get(key);
    return ref && this.rowOf(ref);
  }

  /** The first row whose key is at least this one. */
  firstFrom(key: number): Row<Columns> | undefined {
    const ref = this.refs.firstFrom(key);
    return ref && this.rowOf(ref);
  }

  /** Iterates over the rows from one key to below another. The table must not change meanwhile. */
  *range(from: number, before = Number.POSITIVE_INFINITY): Generator<Row<Columns>> {
    for (const ref of this.refs.from(from)) {
      if (ref.position >= before) return;
      yield this.rowOf(ref);
    }
  }

  /** Adds a row, in place of the one that has its key. */
  put(row: Row<Columns>): void {
    // biome-ignore format: the fields share lines.
    const ref: Record<Field, number> = {
      position: row.key, id: row.key, key_hash: 0, time_ms: 0, instance: NO_RECORD.instance, offset: 0, length: 0,
      checksum: 0, attempts: 0, lane: 0,
    };
    for (const { name, field } of this.#columns) ref[field] = row[name] ?? 0;
    if (row.key > this.last_key) this.refs.append(ref);
    else this.refs.put(ref);
  }

  /** Removes the row with this key, if there is one. */
  remove(key: number): void {
    this.refs.remove(key);
  }

  /** Converts a reference of `refs`. */
  rowOf(ref: MessageRef): Row<Columns> {
    const row: Record<string, number> = { key: ref.position };
    for (const { name, field } of this.#columns) row[name] = ref[field];
    return row as Row<Columns>;
  }

  encode(writer: SectionWriter): void {
    this.refs.encode(writer);
  }

  /** Fills an empty table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.refs.decode(reader);
  }
}

/** The lowest key from `from` on in any of the tables, or Infinity. */
export function firstKeyFrom(tables: readonly MessageTable[], from: number): number {
  return Math.min(...tables.map((table) => table.firstFrom(from)?.position ?? Number.POSITIVE_INFINITY));
}

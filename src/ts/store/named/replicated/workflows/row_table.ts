import { rowFor } from '../leases/control/rows.js';
import type { MessageRef } from '../leases/message_ref.js';
import { MessageTable } from '../leases/message_table.js';

/** A copy of a row of a {@link RowTable}. A change takes effect when the row is put back. */
export type Row<Columns> = { readonly key: number } & { -readonly [Name in keyof Columns]: number };

/** The columns of a row that refers to a record in the log. */
export const LOCATION = { instance: 'instance', offset: 'offset', length: 'length', checksum: 'checksum' } as const;

/**
 * A table of rows of numbers, ordered by a key. It names the fields of a message table, so its rows cost no objects and
 * a snapshot copies none of them. The fields `offset`, `length`, `checksum` and `attempts` have 32 bits.
 */
export class RowTable<Columns extends Readonly<Record<string, Exclude<keyof MessageRef, 'position'>>>> {
  readonly refs = new MessageTable();
  readonly #columns: readonly [name: string, field: keyof MessageRef][];

  /** `columns` has the field that stores each column. */
  constructor(columns: Columns) {
    this.#columns = Object.entries(columns);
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

  put(row: Row<Columns>): void {
    const ref: Record<keyof MessageRef, number> = rowFor(row.key, {});
    for (const [name, field] of this.#columns) ref[field] = row[name] ?? 0;
    this.refs.put(ref);
  }

  /** Converts a reference of `refs`. */
  rowOf(ref: MessageRef): Row<Columns> {
    const row: Record<string, number> = { key: ref.position };
    for (const [name, field] of this.#columns) row[name] = ref[field];
    return row as Row<Columns>;
  }
}

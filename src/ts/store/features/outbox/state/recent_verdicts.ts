import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** A partition remembers the verdicts of this many of a source's latest numbers, which covers any one request. */
export const REMEMBERED_NUMBERS = BATCH_MESSAGES_MAX;
/** The key is the row's number. `message_id` is that of its message, its original or its target. */
const COLUMNS = { verdict: 'attempts', message_id: 'key_hash' } as const;

/** What a partition has done with a row of an outbox. */
export interface RowOutcome {
  /** A `Verdict`. */
  readonly verdict: number;
  readonly message_id: number;
}

/** The outcomes of the latest rows of each outbox's source, with which a partition answers a repeated request. */
export class RecentVerdicts {
  /** By the id of the source. */
  readonly #sources = new Map<string, RowTable<typeof COLUMNS>>();
  /** A running sum, because every command reads it and a partition may have many sources. */
  #state_bytes = 0;

  get is_empty(): boolean {
    return this.#sources.size === 0;
  }

  /** The size with which the verdicts count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.#state_bytes;
  }

  find(source_id: string, sequence: number): RowOutcome | undefined {
    return this.#sources.get(source_id)?.get(sequence);
  }

  /** Adds the outcomes of some new numbers, and forgets those that are too far below the source's `highest`. */
  add(source_id: string, outcomes: ReadonlyMap<number, RowOutcome>, highest: number): void {
    const rows = this.#sources.get(source_id) ?? new RowTable(COLUMNS);
    this.delete(source_id);
    for (const [key, { verdict, message_id }] of outcomes) rows.put({ key, verdict, message_id });
    for (let ref = rows.refs.first; ref && ref.position <= highest - REMEMBERED_NUMBERS; ref = rows.refs.first)
      rows.remove(ref.position);
    if (rows.count > 0) this.#insert(source_id, rows);
  }

  delete(source_id: string): void {
    this.#state_bytes -= this.#sources.get(source_id)?.state_bytes ?? 0;
    this.#sources.delete(source_id);
  }

  /** Writes `count u32 | count x (id, table)`. */
  encode(writer: SectionWriter): void {
    writer.reserve(4);
    writer.u32(this.#sources.size);
    for (const [id, rows] of this.#sources) rows.encode(writer.sized(Buffer.from(id)));
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (let left = reader.u32(); left > 0; left -= 1) {
      const id = Buffer.from(reader.sized()).toString();
      const rows = new RowTable(COLUMNS);
      rows.decode(reader);
      this.#insert(id, rows);
    }
  }

  #insert(source_id: string, rows: RowTable<typeof COLUMNS>): void {
    this.#sources.set(source_id, rows);
    this.#state_bytes += rows.state_bytes;
  }
}

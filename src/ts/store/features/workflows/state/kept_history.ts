import { PositionSet } from '../../../queue/collections/position_set.js';
import { RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** The most workflows that one call of `release` examines. */
const RELEASES_MAX = 1_000;

/** At level 4: keeps finished workflows in the history from their ends. From level 5 on, `EndLog` keeps all messages. */
export class KeptHistory {
  /** The positions that the history must keep. The partition's table has all of them. */
  readonly positions = new PositionSet();
  /** In the order of the ends. */
  readonly #ends = new RowTable({ id: 'id', position: 'key_hash', ended_ms: 'time_ms' } as const);
  readonly #isLastEnd: (id: number, position: number, ended_ms: number) => boolean;

  /** `isLastEnd` tells whether no group has finished the message at a position again since a time. */
  constructor(isLastEnd: (id: number, position: number, ended_ms: number) => boolean) {
    this.#isLastEnd = isLastEnd;
  }

  /** The size with which this state counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.positions.bytes + this.#ends.state_bytes;
  }

  /** The earliest end that has not been released, or Infinity. */
  get oldest_ms(): number {
    return this.#ends.firstFrom(0)?.ended_ms ?? Number.POSITIVE_INFINITY;
  }

  keep(id: number, position: number, ended_ms: number): void {
    this.positions.add(position);
    this.#ends.put({ key: this.#ends.last_key + 1, id, position, ended_ms });
  }

  /** Stops keeping some of the workflows that ended at or before a time. */
  release(through_ms: number): void {
    for (let left = RELEASES_MAX; left > 0; left -= 1) {
      const end = this.#ends.firstFrom(0);
      if (end === undefined || end.ended_ms > through_ms) return;
      this.#ends.remove(end.key);
      if (this.#isLastEnd(end.id, end.position, end.ended_ms)) this.positions.delete(end.position);
    }
  }

  /** Writes the set and the table. */
  encode(writer: SectionWriter): void {
    for (const part of [this.positions, this.#ends]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.positions, this.#ends]) part.decode(reader);
  }
}

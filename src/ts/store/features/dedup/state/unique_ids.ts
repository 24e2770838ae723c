import { DedupMode } from '../../../../common/queue_api/message_fields.js';
import { ENTRY_BYTES, NumberMap } from '../../../queue/collections/number_map.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import { type Row, RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DIGEST, hasDigest, indexKey, partsOf } from './digest_columns.js';

/** The newest message of a series in which each has replaced the one before. */
export interface SeriesEnd {
  readonly id: number;
  /** The id of the series' first message, and the time of its send. */
  readonly first_id: number;
  readonly first_ms: number;
}

/** The key is the message's id. `mode` is a `DedupMode`, and the next two columns are those of `SeriesEnd`. */
const NEWEST = { mode: 'key_hash', first_id: 'id', first_ms: 'time_ms', ...DIGEST } as const;
/** The key is the id of the replaced message. */
const REPLACED = { first_id: 'id', successor_id: 'key_hash' } as const;

/**
 * The `dedup_id`s of the messages that were sent with the mode `pending` or `replace`, and from level 5 on those of the
 * mode `window` in a queue with `keep_results`. An entry lasts as long as the partition has its message. Callers check whether
 * that message will still run, so no outcome has to free an id.
 */
export class UniqueIds {
  /** The newest message of each digest and mode. */
  readonly newest = new RowTable(NEWEST);
  /** The ids of those that were sent with `replace` and that no group has leased. */
  readonly #unleased = new PositionSet();
  readonly #replaced = new RowTable(REPLACED);
  /** The ids in `newest`, by `indexKey`. */
  readonly #index = new NumberMap();
  /** The last id of each series, by its first. It may differ between replicas, so no command may read it. */
  readonly #series_ends = new NumberMap();

  /** The size with which the ids count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { newest } = this;
    const index_bytes = (newest.count + this.#replaced.count) * ENTRY_BYTES;
    return newest.state_bytes + this.#replaced.state_bytes + this.#unleased.bytes + index_bytes;
  }

  /** Whether a send may still replace a message. */
  get has_unleased(): boolean {
    return this.#unleased.count > 0;
  }

  /** The id of the newest message with this digest and mode. */
  find(digest: Uint8Array, mode: number): number | undefined {
    return this.#rowOf(digest, mode)?.key;
  }

  /** The newest message with this digest that was sent with `replace`, unless a group has leased it. */
  findUnleased(digest: Uint8Array): SeriesEnd | undefined {
    const row = this.#rowOf(digest, DedupMode.replace);
    if (row === undefined || !this.#unleased.has(row.key)) return undefined;
    return { id: row.key, first_id: row.first_id, first_ms: row.first_ms };
  }

  /**
   * Makes a message the newest of its digest and mode, and returns the row of the previous one. `replaced` is the message
   * whose place it takes.
   */
  add(
    id: number,
    digest: Uint8Array,
    mode: number,
    wall_ms: number,
    replaced: SeriesEnd | undefined,
  ): Row<typeof NEWEST> | undefined {
    const { first_id = id, first_ms = wall_ms } = replaced ?? {};
    const row = { key: id, mode, first_id, first_ms, ...partsOf(digest) };
    // The index has only 51 bits of a digest, so this may evict the entry of a different `dedup_id`. A later send with
    // that id is then stored instead of being recognised as a duplicate. No message is lost.
    const previous = this.#removeNewest(this.#index.get(indexKey(row, mode)));
    this.newest.put(row);
    this.#index.set(indexKey(row, mode), id);
    if (mode === DedupMode.replace) this.#unleased.add(id);
    if (replaced === undefined) return previous;
    this.#replaced.put({ key: replaced.id, first_id, successor_id: id });
    this.#series_ends.set(first_id, id);
    return previous;
  }

  /** Notes that a group has leased a message, which no send may replace from now on. */
  leased(id: number): void {
    if (this.#unleased.count > 0) this.#unleased.delete(id);
  }

  /** The last message of the series in which a message was replaced, or 0 if it was not replaced. */
  replacementOf(id: number): number {
    const row = this.#replaced.get(id);
    return row === undefined ? 0 : Math.max(row.successor_id, this.#series_ends.get(row.first_id));
  }

  /** The message that directly replaced another one, or 0. Unlike `replacementOf`, all replicas agree on it. */
  successorOf(id: number): number {
    return this.#replaced.get(id)?.successor_id ?? 0;
  }

  /** Forgets a message that the partition no longer has. */
  forget(id: number): void {
    this.#removeNewest(id);
    const row = this.#replaced.get(id);
    if (row === undefined) return;
    this.#replaced.remove(id);
    if (this.#series_ends.get(row.first_id) === row.successor_id) this.#series_ends.set(row.first_id, 0);
  }

  /** Writes the newest messages, the unleased ids and the replaced messages. */
  encode(writer: SectionWriter): void {
    for (const part of [this.newest, this.#unleased, this.#replaced]) part.encode(writer);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.newest, this.#unleased, this.#replaced]) part.decode(reader);
    for (const row of this.newest.range(0)) this.#index.set(indexKey(row, row.mode), row.key);
    for (const row of this.#replaced.range(0)) this.#series_ends.set(row.first_id, row.successor_id);
  }

  #rowOf(digest: Uint8Array, mode: number): Row<typeof NEWEST> | undefined {
    const parts = partsOf(digest);
    const row = this.newest.get(this.#index.get(indexKey(parts, mode)));
    return hasDigest(row, parts) ? row : undefined;
  }

  #removeNewest(id: number): Row<typeof NEWEST> | undefined {
    const row = this.newest.get(id);
    if (row === undefined) return undefined;
    this.newest.remove(id);
    this.#index.set(indexKey(row, row.mode), 0);
    this.#unleased.delete(id);
    return row;
  }
}

import { DedupMode } from '../../../../../common/message_fields.js';
import type { SectionReader, SectionWriter } from '../../../../shared/sections.js';
import { ENTRY_BYTES, NumberMap } from '../collections/number_map.js';
import { PositionSet } from '../collections/position_set.js';
import type { MessageRef } from '../message_ref.js';
import { MessageTable } from '../message_table.js';
import { rowFor } from './rows.js';

/** The newest message of a series in which each has replaced the one before. */
export interface SeriesEnd {
  readonly id: number;
  /** The id of the series' first message, and the time of its send. */
  readonly first_id: number;
  readonly first_ms: number;
}

/** The four 32-bit parts of a digest, under the names of the fields that hold them. */
type DigestFields = Pick<MessageRef, 'offset' | 'length' | 'checksum' | 'attempts'>;

/**
 * The `dedup_id`s of the messages that were sent with the mode `pending` or `replace`. An entry lasts as long as the
 * partition has its message. Callers check whether that message is settled, so no outcome has to free an id.
 */
export class UniqueIds {
  /**
   * The newest message of each digest and mode. A row has the digest in its 32-bit fields, the mode as `key_hash`, and
   * the start of its series as `id` and `time_ms`.
   */
  readonly newest = new MessageTable();
  /** The ids of those that were sent with `replace` and that no group has leased. */
  readonly #unleased = new PositionSet();
  /** The replaced messages. A row has the start of its series as `id`, and its successor as `key_hash`. */
  readonly #replaced = new MessageTable();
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

  /** The id of the newest message with this digest and mode. */
  find(digest: Uint8Array, mode: number): number | undefined {
    return this.#rowOf(digest, mode)?.position;
  }

  /** The newest message with this digest that was sent with `replace`, unless a group has leased it. */
  findUnleased(digest: Uint8Array): SeriesEnd | undefined {
    const row = this.#rowOf(digest, DedupMode.replace);
    if (row === undefined || !this.#unleased.has(row.position)) return undefined;
    return { id: row.position, first_id: row.id, first_ms: row.time_ms };
  }

  /** Makes a message the newest of its digest and mode. `replaced` is the message whose place it takes. */
  add(id: number, digest: Uint8Array, mode: number, wall_ms: number, replaced: SeriesEnd | undefined): void {
    const { first_id = id, first_ms = wall_ms } = replaced ?? {};
    const row = rowFor(id, { id: first_id, time_ms: first_ms, key_hash: mode, ...fieldsOf(digest) });
    // This may also be another digest with the same key. Its message then runs although a later send repeats it.
    this.#removeNewest(this.#index.get(indexKey(row, mode)));
    this.newest.put(row);
    this.#index.set(indexKey(row, mode), id);
    if (mode === DedupMode.replace) this.#unleased.add(id);
    if (replaced === undefined) return;
    this.#replaced.put(rowFor(replaced.id, { id: first_id, key_hash: id }));
    this.#series_ends.set(first_id, id);
  }

  /** Notes that a group has leased a message, which no send may replace from now on. */
  leased(id: number): void {
    if (this.#unleased.count > 0) this.#unleased.delete(id);
  }

  /** The last message of the series in which a message was replaced, or 0 if it was not replaced. */
  replacementOf(id: number): number {
    const row = this.#replaced.get(id);
    return row === undefined ? 0 : Math.max(row.key_hash, this.#series_ends.get(row.id));
  }

  /** Forgets a message that the partition no longer has. */
  forget(id: number): void {
    this.#removeNewest(id);
    const row = this.#replaced.get(id);
    if (row === undefined) return;
    this.#replaced.remove(id);
    if (this.#series_ends.get(row.id) === row.key_hash) this.#series_ends.set(row.id, 0);
  }

  /** Writes the newest messages, the unleased ids and the replaced messages. */
  encode(writer: SectionWriter): void {
    for (const part of [this.newest, this.#unleased, this.#replaced]) part.encode(writer);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.newest, this.#unleased, this.#replaced]) part.decode(reader);
    for (const row of this.newest.from(0)) this.#index.set(indexKey(row, row.key_hash), row.position);
    for (const row of this.#replaced.from(0)) this.#series_ends.set(row.id, row.key_hash);
  }

  #rowOf(digest: Uint8Array, mode: number): MessageRef | undefined {
    const fields = fieldsOf(digest);
    const row = this.newest.get(this.#index.get(indexKey(fields, mode)));
    const is_equal = row?.length === fields.length && row.checksum === fields.checksum;
    return is_equal && row.attempts === fields.attempts ? row : undefined;
  }

  #removeNewest(id: number): void {
    const row = this.newest.get(id);
    if (row === undefined) return;
    this.newest.remove(id);
    this.#index.set(indexKey(row, row.key_hash), 0);
    this.#unleased.delete(id);
  }
}

function fieldsOf({ buffer, byteOffset, length }: Uint8Array): DigestFields {
  const view = new DataView(buffer, byteOffset, length);
  return {
    offset: view.getUint32(0, true),
    length: view.getUint32(4, true),
    checksum: view.getInt32(8, true),
    attempts: view.getUint32(12, true),
  };
}

/** A positive safe integer from 51 bits of a digest, and from a mode that is 1 or 2. */
function indexKey({ offset, length }: DigestFields, mode: number): number {
  return ((length >>> 13) * 2 ** 32 + offset) * 2 + mode;
}

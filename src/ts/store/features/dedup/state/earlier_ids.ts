import { lowerBound } from '../../../../common/binary_search.js';
import { DedupMode } from '../../../../common/queue_api/message_fields.js';
import { ENTRY_BYTES, NumberMap } from '../../../queue/collections/number_map.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import { RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DIGEST, type DigestParts, hasDigest, indexKey, partsOf } from './digest_columns.js';

/** A send examines at most this many open messages of its `dedup_id`, from the newest on. */
const EXAMINED_MAX = 64;
/** The estimated memory of an open message in `#open_by_digest`. */
const OPEN_BYTES = 96;

/**
 * From level 5 on: the `dedup_id`s of the messages that `UniqueIds` and `OnceIds` lack, because a later message has the same
 * one or because they came back from a dead-letter queue. Such a message may still run, or run again after a redrive or a
 * replay. It is then called open. A `dedup_id` may have millions of finished messages, so a send searches only the open ones.
 */
export class EarlierIds {
  /** By message id. */
  readonly rows = new RowTable(DIGEST);
  readonly #open = new PositionSet();
  /** The ids in `#open`, by `keyOf`, in ascending order. */
  readonly #open_by_digest = new Map<number, number[]>();
  /** By `keyOf`: the message that was last added or closed. It may differ between replicas, so no command may read it. */
  readonly #last = new NumberMap();

  /** The size with which the ids count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.rows.state_bytes + this.rows.count * ENTRY_BYTES + this.#open.bytes + this.#open.count * OPEN_BYTES;
  }

  get has_open(): boolean {
    return this.#open.count > 0;
  }

  /** Adds a message that is not open. */
  add(id: number, { digest_0, digest_1, digest_2, digest_3 }: DigestParts): void {
    const row = { key: id, digest_0, digest_1, digest_2, digest_3 };
    this.rows.put(row);
    this.#last.set(keyOf(row), id);
  }

  isOpen(id: number): boolean {
    return this.#open.count > 0 && this.#open.has(id);
  }

  /** Notes that a message may run. It ignores one that has no row. */
  open(id: number): void {
    const row = this.rows.count > 0 ? this.rows.get(id) : undefined;
    if (row !== undefined && this.#open.add(id)) this.#index(id, keyOf(row));
  }

  /** Notes that a message will not run unless it is opened again. */
  close(id: number): void {
    const row = this.#open.delete(id) ? this.rows.get(id) : undefined;
    if (row === undefined) return;
    const ids = this.#open_by_digest.get(keyOf(row)) ?? [];
    ids.splice(indexIn(ids, id), 1);
    if (ids.length === 0) this.#open_by_digest.delete(keyOf(row));
    this.#last.set(keyOf(row), id);
  }

  /** The ids of the newest open messages with a digest. */
  findOpen(digest: Uint8Array): number[] {
    if (this.#open.count === 0) return [];
    const parts = partsOf(digest);
    const ids = this.#open_by_digest.get(keyOf(parts))?.slice(-EXAMINED_MAX) ?? [];
    return ids.filter((id) => hasDigest(this.rows.get(id), parts));
  }

  /** The id of a message with a digest, preferably of the one that ended last. No command may call this. */
  findLast(digest: Uint8Array): number | undefined {
    const parts = partsOf(digest);
    const id = this.#last.get(keyOf(parts));
    return hasDigest(this.rows.get(id), parts) ? id : undefined;
  }

  /** Forgets a message that the partition no longer has. */
  forget(id: number): void {
    const row = this.rows.count > 0 ? this.rows.get(id) : undefined;
    if (row === undefined) return;
    this.close(id);
    this.rows.remove(id);
    if (this.#last.get(keyOf(row)) === id) this.#last.set(keyOf(row), 0);
  }

  /** Writes the rows and the set of the open ids. */
  encode(writer: SectionWriter): void {
    for (const part of [this.rows, this.#open]) part.encode(writer);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.rows, this.#open]) part.decode(reader);
    for (const row of this.rows.range(0)) {
      this.#last.set(keyOf(row), row.key);
      if (this.#open.has(row.key)) this.#index(row.key, keyOf(row));
    }
  }

  #index(id: number, key: number): void {
    const ids = this.#open_by_digest.get(key);
    if (ids === undefined) this.#open_by_digest.set(key, [id]);
    else ids.splice(indexIn(ids, id), 0, id);
  }
}

/** All modes share one key. */
function keyOf(parts: DigestParts): number {
  return indexKey(parts, DedupMode.pending);
}

function indexIn(ascending: readonly number[], id: number): number {
  return lowerBound(0, ascending.length, (at) => (ascending[at] ?? 0) < id);
}

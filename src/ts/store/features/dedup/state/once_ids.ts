import { DedupMode } from '../../../../common/queue_api/message_fields.js';
import { ENTRY_BYTES, NumberMap } from '../../../queue/collections/number_map.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import { REF_BYTES } from '../../../queue/tables/message_ref.js';
import { NO_RECORD, type Row, RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DIGEST, type DigestParts, hasDigest, indexKey, partsOf } from './digest_columns.js';

/** The key is the message's id. The window of its `dedup_id` begins at `sent_ms`, which never decreases in the table. */
const COLUMNS = { content_hash: 'key_hash', sent_ms: 'time_ms', ...DIGEST } as const;

/** The size with which an id counts against `STATE_BYTES_MAX`. */
export const ONCE_ID_BYTES: number = REF_BYTES + ENTRY_BYTES;

/** The message that a `dedup_id` of the mode `once` names. */
export type Holder = Row<typeof COLUMNS>;

/**
 * The `dedup_id`s of the mode `once`. Each has one row, which stands for its entries in both `DedupWindow` and `UniqueIds`.
 * The row lasts until the partition has lost the message and the window has passed.
 */
export class OnceIds {
  readonly rows = new RowTable(COLUMNS);
  /** The keys of the rows whose messages are gone, and that stay only for their windows. */
  readonly #orphans = new PositionSet();
  /** The keys of `rows`, by `keyOf`. */
  readonly #index = new NumberMap();

  /** The size with which the ids count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.rows.count * ONCE_ID_BYTES + this.#orphans.bytes;
  }

  /** The part of `state_bytes` that only time can free. */
  get orphan_bytes(): number {
    return this.#orphans.count * ONCE_ID_BYTES + this.#orphans.bytes;
  }

  /** The earliest `sent_ms` among the rows that `expire` can remove, or Infinity. */
  get oldest_orphan_ms(): number {
    const row = this.#orphans.count === 0 ? undefined : this.rows.refs.get(this.#orphans.first);
    return row?.time_ms ?? Number.POSITIVE_INFINITY;
  }

  /** The message with this digest, if the partition has it or it was sent after `after_ms`. */
  find(digest: Uint8Array, after_ms: number): Holder | undefined {
    if (this.#index.size === 0) return undefined;
    const parts = partsOf(digest);
    const id = this.#index.get(keyOf(parts));
    const row = id === 0 ? undefined : this.rows.get(id);
    if (row === undefined || !hasDigest(row, parts)) return undefined;
    return row.sent_ms > after_ms || !this.#orphans.has(id) ? row : undefined;
  }

  /** Whether the partition has lost the message of a row. */
  isOrphan(id: number): boolean {
    return this.#orphans.has(id);
  }

  /** Gives a digest to a new message. Returns the previous holder, if the partition still has that message. */
  add(id: number, digest: Uint8Array, content_hash: number, sent_ms: number): Holder | undefined {
    const parts = partsOf(digest);
    // As in `UniqueIds`, this may evict a different `dedup_id` that shares 51 bits with this one.
    const previous_id = this.#index.get(keyOf(parts));
    const previous = previous_id === 0 || this.#orphans.has(previous_id) ? undefined : this.rows.get(previous_id);
    if (previous_id !== 0) this.remove(previous_id);
    this.#put(id, parts, content_hash, Math.max(sent_ms, this.rows.refs.newest_ms));
    return previous;
  }

  /** Gives a message that comes back from a dead-letter queue its digest again, unless a later message has that. */
  restore(id: number, digest: Uint8Array, content_hash: number): void {
    this.#orphans.delete(id);
    const parts = partsOf(digest);
    if (content_hash === 0 || this.#index.get(keyOf(parts)) !== 0) return;
    this.#put(id, parts, content_hash, this.rows.firstFrom(id)?.sent_ms ?? this.rows.refs.newest_ms);
  }

  /** Notes that the partition has lost a message. Its row goes at once if it was sent at or before `through_ms`. */
  release(id: number, through_ms: number): void {
    const sent_ms = this.rows.count === 0 ? undefined : this.rows.refs.get(id)?.time_ms;
    if (sent_ms === undefined) return;
    if (sent_ms <= through_ms) this.remove(id);
    else this.#orphans.add(id);
  }

  /** Removes some of the rows of lost messages that were sent at or before `through_ms`, one for each step. */
  expire(through_ms: number, steps: StepBudget): void {
    while (this.oldest_orphan_ms <= through_ms && steps.take()) this.remove(this.#orphans.first);
  }

  /** Frees the `dedup_id` of a message. */
  remove(id: number): void {
    const ref = this.rows.refs.get(id);
    if (ref === undefined) return;
    this.rows.remove(id);
    this.#orphans.delete(id);
    this.#index.set(keyOf({ digest_0: ref.offset, digest_1: ref.length }), 0);
  }

  /** Writes the rows and the set of the orphans. */
  encode(writer: SectionWriter): void {
    for (const part of [this.rows, this.#orphans]) part.encode(writer);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    for (const part of [this.rows, this.#orphans]) part.decode(reader);
    for (const row of this.rows.range(0)) this.#index.set(keyOf(row), row.key);
  }

  /** This runs for every message of a queue, and the loop over the columns in `RowTable.put` would double its time. */
  #put(id: number, parts: DigestParts, content_hash: number, sent_ms: number): void {
    const { refs } = this.rows;
    // biome-ignore format: the fields share lines.
    const ref = {
      position: id, id, key_hash: content_hash, time_ms: sent_ms, instance: NO_RECORD.instance, offset: parts.digest_0,
      length: parts.digest_1, checksum: parts.digest_2, attempts: parts.digest_3, lane: 0,
    };
    if (id > refs.last_position) refs.append(ref);
    else refs.put(ref);
    this.#index.set(keyOf(parts), id);
  }
}

function keyOf(parts: Pick<DigestParts, 'digest_0' | 'digest_1'>): number {
  return indexKey(parts, DedupMode.once);
}

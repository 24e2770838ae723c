/** Records which messages the option `new_keys` has renewed in a group. */

import { PositionSet } from '../../../queue/collections/position_set.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** The most sets of a group. Every delivery may search all of them, so further replays use rows. */
export const RENEWAL_SETS_MAX = 64;
/** A replay of fewer messages uses rows, and leaves the sets to larger ones. */
export const RENEWAL_SET_MEMBERS_MIN = 64;

/** The key is the message's id. */
const RENEWAL = { renewal: 'key_hash' } as const;

/**
 * The renewals of one group in one partition. A renewal is a number that identifies one use of `new_keys`, and is part of
 * every key of its messages. A large replay costs one bit for each message, and anything else one row.
 */
export class Renewals {
  /** The ids of the messages of each large replay, by its renewal. An id is in at most one set, or else in `#rows`. */
  readonly #sets = new Map<number, PositionSet>();
  readonly #rows = new RowTable(RENEWAL);
  /** The positions of the messages that get `#pending_renewal` when the group schedules them. */
  readonly #pending = new PositionSet();
  #pending_renewal = 0;

  /** The size with which the renewals count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.#pending.bytes + (this.#rows.count === 0 ? 0 : this.#rows.state_bytes);
    for (const ids of this.#sets.values()) bytes += ids.bytes;
    return bytes;
  }

  get is_empty(): boolean {
    return this.#sets.size + this.#rows.count + this.#pending.count === 0;
  }

  /** The renewal of a message, or 0 if it has its first keys. */
  of(id: number): number {
    for (const [renewal, ids] of this.#sets) if (ids.has(id)) return renewal;
    return this.#rows.get(id)?.renewal ?? 0;
  }

  /** Renews one message. */
  set(id: number, renewal: number): void {
    this.delete(id);
    this.#rows.put({ key: id, renewal });
  }

  delete(id: number): void {
    for (const [renewal, ids] of this.#sets) if (ids.delete(id) && ids.count === 0) this.#sets.delete(renewal);
    this.#rows.remove(id);
  }

  /** Notes the messages of a replay. Those that an earlier replay has yet to renew have not run since, and join them. */
  addPending(positions: PositionSet, renewal: number): void {
    this.#pending.addAll(positions);
    this.#pending_renewal = renewal;
  }

  /** Forgets the replay of some positions. */
  dropPending(positions: PositionSet): void {
    this.#pending.deleteAll(positions);
  }

  isPending(position: number): boolean {
    return this.#pending.has(position);
  }

  /** Gives a message the renewal of its replay. Returns false if it awaits none. */
  applyPending({ id, position }: MessageRef): boolean {
    const is_large = this.#pending.count >= RENEWAL_SET_MEMBERS_MIN;
    if (!this.#pending.delete(position)) return false;
    const renewal = this.#pending_renewal;
    this.delete(id);
    if (is_large && this.#sets.size < RENEWAL_SETS_MAX && !this.#sets.has(renewal))
      this.#sets.set(renewal, new PositionSet());
    const ids = this.#sets.get(renewal);
    if (ids === undefined) this.#rows.put({ key: id, renewal });
    else ids.add(id);
    return true;
  }

  /** Forgets a position that has left the partition's table. */
  removed(position: number): void {
    this.#pending.delete(position);
  }

  /** Writes `pending renewal u64 | sets u32 | sets x (renewal u64, ids)`, the pending positions and the rows. */
  encode(writer: SectionWriter): void {
    writer.reserve(12);
    writer.u64(this.#pending.count === 0 ? 0 : this.#pending_renewal).u32(this.#sets.size);
    for (const [renewal, ids] of this.#sets) {
      writer.reserve(8);
      ids.encode(writer.u64(renewal));
    }
    for (const part of [this.#pending, this.#rows]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.#pending_renewal = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) {
      const ids = new PositionSet();
      this.#sets.set(reader.u64(), ids);
      ids.decode(reader);
    }
    for (const part of [this.#pending, this.#rows]) part.decode(reader);
  }
}

import { ENTRY_BYTES, NumberMap } from '../../../queue/collections/number_map.js';
import { RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { DIGEST, type DigestParts, hasDigest, partsOf } from '../../dedup/state/digest_columns.js';

/**
 * Finds the messages of a partition by their outbox ids, which are given as the 16 bytes of their UUIDs. Only a queue with
 * `stable_keys` has entries, and each lasts as long as the partition has its message.
 */
export class OutboxIds {
  /** By message id. */
  readonly rows = new RowTable(DIGEST);
  /** The keys of `rows`, by `keyOf`. */
  readonly #index = new NumberMap();

  /** The size with which the ids count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.rows.state_bytes + this.rows.count * ENTRY_BYTES;
  }

  /** The id of the newest message with an outbox id. */
  find(outbox_id: Uint8Array): number | undefined {
    const parts = partsOf(outbox_id);
    const id = this.#index.get(keyOf(parts));
    return hasDigest(this.rows.get(id), parts) ? id : undefined;
  }

  /** The outbox id of a message, if it has an entry. */
  of(id: number): Uint8Array | undefined {
    const row = this.rows.get(id);
    if (row === undefined) return undefined;
    const bytes = Buffer.alloc(16);
    bytes.writeUInt32LE(row.digest_0, 0);
    bytes.writeUInt32LE(row.digest_1, 4);
    bytes.writeInt32LE(row.digest_2, 8);
    bytes.writeUInt32LE(row.digest_3, 12);
    return bytes;
  }

  /** Makes a message the one that its outbox id names. */
  add(id: number, outbox_id: Uint8Array): void {
    const { digest_0, digest_1, digest_2, digest_3 } = partsOf(outbox_id);
    const row = { key: id, digest_0, digest_1, digest_2, digest_3 };
    const key = keyOf(row);
    // With one row for each key, a replica that rebuilds the index from a snapshot gets the same one.
    const previous = this.#index.get(key);
    if (previous !== 0) this.rows.remove(previous);
    this.rows.put(row);
    this.#index.set(key, id);
  }

  /** Forgets a message that the partition no longer has. */
  forget(id: number): void {
    const row = this.rows.get(id);
    if (row === undefined) return;
    this.rows.remove(id);
    this.#index.set(keyOf(row), 0);
  }

  encode(writer: SectionWriter): void {
    this.rows.encode(writer);
  }

  /** Fills an empty collection. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.rows.decode(reader);
    for (const row of this.rows.range(0)) this.#index.set(keyOf(row), row.key);
  }
}

/** A positive safe integer from 53 of the random bits of a UUID. */
function keyOf({ digest_0, digest_3 }: DigestParts): number {
  return (digest_3 >>> 11) * 2 ** 32 + digest_0 || 1;
}

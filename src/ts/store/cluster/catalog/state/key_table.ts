/**
 * The snapshot section "keys":
 *
 *   revision u64 | keys u32 | keys x (bytes u32, a KeyEntry of proto/keys.proto)
 */
import { decode, encode, type KeyEntry } from '../../../../protocol/messages.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** This many revoked keys are remembered, so that audit lines can name them. All replicas must use the same number. */
export const REVOKED_KEYS_MAX = 1_000;

/** The replicated API keys of a cluster. */
export class KeyTable {
  /** Identifies the current set of keys. It is 0 until the first key has been created. */
  revision = 0;
  /** By id, oldest change first. */
  readonly #keys = new Map<string, KeyEntry>();

  /** Whether the API needs keys. The first key turns them on, and nothing turns them off. */
  get is_enabled(): boolean {
    return this.revision !== 0;
  }

  get(id: string): KeyEntry | undefined {
    return this.#keys.get(id);
  }

  /** All keys, including the revoked ones that are still remembered. */
  entries(): KeyEntry[] {
    return [...this.#keys.values()];
  }

  /** Stores a key, or replaces the one with the same id. */
  put(key: KeyEntry, revision: number): void {
    this.revision = revision;
    this.#keys.delete(key.id);
    this.#add(key);
    const revoked = this.entries().filter(({ revoked_at_ms }) => revoked_at_ms !== 0);
    for (const { id } of revoked.slice(0, -REVOKED_KEYS_MAX)) this.#keys.delete(id);
  }

  encode(): Uint8Array[] {
    if (!this.is_enabled) return [];
    const writer = new SectionWriter(12).u64(this.revision).u32(this.#keys.size);
    for (const key of this.#keys.values()) writer.sized(encode('KeyEntry', key));
    return writer.parts();
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): KeyTable {
    const table = new KeyTable();
    if (section === undefined) return table;
    const reader = new SectionReader(section, 'snapshot');
    table.revision = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) table.#add(decode('KeyEntry', reader.sized()));
    reader.end();
    return table;
  }

  #add(key: KeyEntry): void {
    // The copy lets go of the larger buffer that the digest is a view of.
    this.#keys.set(key.id, { ...key, digest: Uint8Array.from(key.digest) });
  }
}

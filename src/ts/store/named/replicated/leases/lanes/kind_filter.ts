import { ENTRY_BYTES } from '../collections/number_map.js';
import { PositionSet } from '../collections/position_set.js';
import { kindHash } from '../digests.js';
import type { LeaseGroup, MessageSource } from '../lease_group.js';
import type { MessageRef } from '../message_ref.js';
import { KeyChains } from './key_chains.js';
import { PagedLinks } from './paged_links.js';

/**
 * The state of a group that has the setting `kinds`. The group keeps it after the setting is removed, because skipped
 * messages may still lie between those of its backlog.
 */
export class KindFilter {
  /** The positions that a replay, or the start of the group, has yet to compare with the filter. */
  readonly unexamined = new PositionSet();
  #links = new PagedLinks();
  /**
   * Links exactly the scheduled messages of the group's backlog. In the chains that the other groups share, millions of
   * skipped messages could lie between two of them.
   */
  chains = new KeyChains(this.#links);
  #hashes = new Set<number>();
  /** The cached result of `delayed_count`. */
  #delayed_count: number | null = null;
  readonly #source: MessageSource;
  readonly #group: LeaseGroup;

  constructor(source: MessageSource, group: LeaseGroup) {
    this.#source = source;
    this.#group = group;
  }

  /** The estimated memory of the chains, which no snapshot has. */
  get index_bytes(): number {
    return this.#links.memory_bytes + this.chains.key_count * ENTRY_BYTES;
  }

  /** The number of the partition's delayed messages that the group would get. */
  get delayed_count(): number {
    this.#delayed_count ??= this.findDelayed().count;
    return this.#delayed_count;
  }

  /** Returns the positions of those messages. */
  findDelayed(): PositionSet {
    const { delayed, control } = this.#source;
    const positions = delayed.table.positionsByKind((kind_hash, id) => this.#passes(kind_hash, id));
    const purged = control?.purged_delays.of(this.#group.entry.group_id);
    return purged === undefined ? positions : positions.deleteAll(purged);
  }

  /** Adopts the group's `kinds`, and returns whether they have changed. */
  configure(kinds: readonly string[]): boolean {
    const hashes = new Set(kinds.map((kind) => kindHash(kind, this.#source.queue.nonce)));
    if (hashes.size === this.#hashes.size && [...hashes].every((hash) => this.#hashes.has(hash))) return false;
    this.#hashes = hashes;
    this.#delayed_count = null;
    return true;
  }

  /** Whether a new message with this hash passes. */
  hasKind(kind_hash: number): boolean {
    return this.#hashes.size === 0 || this.#hashes.has(kind_hash);
  }

  /** Whether a stored message passes. */
  accepts({ id, kind_hash = 0 }: MessageRef): boolean {
    return this.#passes(kind_hash, id);
  }

  /** Counts a message that joins the delayed ones. -1 means that it leaves them, or that the group is about to purge it. */
  countDelayed(ref: MessageRef, sign: 1 | -1): void {
    if (this.#delayed_count !== null && this.#group.getsDelayed(ref)) this.#delayed_count += sign;
  }

  /** Notes that the group has purged all its delayed messages. */
  clearDelayed(): void {
    this.#delayed_count = 0;
  }

  /** Forgets the chains, because the group schedules its backlog again. */
  clearChains(): void {
    this.#links = new PagedLinks();
    this.chains = new KeyChains(this.#links);
  }

  /** A message from below feature level 7 may have any kind, and so always passes. */
  #passes(kind_hash: number, id: number): boolean {
    return this.hasKind(kind_hash) || (kind_hash === 0 && id < this.#source.first_hashed_id);
  }
}

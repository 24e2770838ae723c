/**
 * The filter of a lease group that has the setting `kinds`, with the state that only such a group needs.
 *
 * Each message's reference has a hash of its kind. When a message becomes ready, the partition asks `accepts`. The
 * message enters the group's backlog if its hash is one of those of `kinds`, and is otherwise *skipped* in this group.
 * An empty `kinds` accepts everything. A change of `kinds` applies to the messages that are compared afterwards: it
 * removes nothing from the backlog, and brings no skipped message back.
 *
 * A group may skip millions of messages, and no command may take time in proportion to them. The filter therefore keeps
 * three things:
 *
 * - `unexamined` lets a replay compare the stored messages over many commands. It is the only part that a snapshot has.
 * - `chains` leads from one message of a key to the next without passing the skipped ones.
 * - `delayed_count` spares each request for statistics a scan of the partition's delayed messages.
 *
 * A group gets its filter when it first has `kinds`, or at a replay that is limited to its skipped or purged messages. It keeps the
 * filter after the setting is removed, because skipped messages may still lie between those of its backlog.
 */
import { ENTRY_BYTES } from '../collections/number_map.js';
import { PositionSet } from '../collections/position_set.js';
import { kindHash } from '../digests.js';
import type { LeaseGroup, MessageSource } from '../lease_group.js';
import type { MessageRef } from '../tables/message_ref.js';
import { KeyChains } from './key_chains.js';
import { PagedLinks } from './paged_links.js';

/** What the filter reads of its partition and of its group. */
type Source = Pick<MessageSource, 'queue' | 'first_hashed_id' | 'delayed' | 'sparse'>;
type Group = Pick<LeaseGroup, 'entry' | 'getsDelayed'>;

/** Decides by their kinds which messages enter one lease group. */
export class KindFilter {
  /**
   * The stored messages that have yet to be compared with the filter, after a replay or in a new group (replay.ts). The
   * group leases nothing until this set is empty.
   */
  readonly unexamined = new PositionSet();
  #links = new PagedLinks();
  #chains = new KeyChains(this.#links);
  /** The hashes of the group's `kinds`. */
  #kind_hashes = new Set<number>();
  /** The value of `delayed_count`. It is null while it is unknown: at first, and after `kinds` has changed. */
  #delayed_count: number | null = null;
  readonly #source: Source;
  readonly #group: Group;

  constructor(source: Source, group: Group) {
    this.#source = source;
    this.#group = group;
  }

  /** Adopts the group's `kinds`, and returns whether they have changed. */
  configure(kinds: readonly string[]): boolean {
    const hashes = new Set(kinds.map((kind) => kindHash(kind, this.#source.queue.nonce)));
    const is_same = hashes.size === this.#kind_hashes.size && [...hashes].every((hash) => this.#kind_hashes.has(hash));
    if (is_same) return false;
    this.#kind_hashes = hashes;
    this.#delayed_count = null;
    return true;
  }

  /** Whether a stored message passes the filter. */
  accepts({ id, kind_hash = 0 }: MessageRef): boolean {
    return this.#passes(kind_hash, id);
  }

  /** Whether a new message with this hash would pass. A message without a kind has the hash 0. */
  hasKind(kind_hash: number): boolean {
    return this.#kind_hashes.size === 0 || this.#kind_hashes.has(kind_hash);
  }

  /**
   * The messages before `first_hashed_id` were stored below feature level 7, and got the hash 0 whatever their kinds. They
   * therefore always pass.
   */
  #passes(kind_hash: number, id: number): boolean {
    return this.hasKind(kind_hash) || (kind_hash === 0 && id < this.#source.first_hashed_id);
  }

  /**
   * Links the messages of each key, for exactly those messages of the backlog that the group's scheduler knows. A group
   * without a filter uses the partition's chains instead, which pass through every message that any group needs.
   */
  get chains(): KeyChains {
    return this.#chains;
  }

  /** The estimated memory of the chains. */
  get index_bytes(): number {
    return this.#links.memory_bytes + this.#chains.key_count * ENTRY_BYTES;
  }

  /** Empties the chains, because the group has dropped its backlog or is about to schedule it again. */
  clearChains(): void {
    this.#links = new PagedLinks();
    this.#chains = new KeyChains(this.#links);
  }

  /**
   * The number of the partition's delayed messages that pass the filter, and that the group has not purged. A read
   * scans them if the number is unknown. From then on, `countDelayed` and `clearDelayed` keep it up to date.
   */
  get delayed_count(): number {
    this.#delayed_count ??= this.findDelayed().count;
    return this.#delayed_count;
  }

  /** Scans the partition's delayed messages, and returns the positions of those that `delayed_count` counts. */
  findDelayed(): PositionSet {
    const { delayed, sparse } = this.#source;
    const positions = delayed.table.positionsByKind((kind_hash, id) => this.#passes(kind_hash, id));
    // A delayed message that this group has purged stays in the partition while another group needs it.
    const purged = sparse?.purged_delays.of(this.#group.entry.group_id);
    return purged === undefined ? positions : positions.deleteAll(purged);
  }

  /**
   * Updates `delayed_count` for one message. `sign` is 1 if the message joins the delayed ones. It is -1 if the message
   * leaves them, or if the group is about to purge it. It ignores a message that is skipped or already purged.
   */
  countDelayed(ref: MessageRef, sign: 1 | -1): void {
    if (this.#delayed_count !== null && this.#group.getsDelayed(ref)) this.#delayed_count += sign;
  }

  /** Makes the next read of `delayed_count` scan the messages. */
  recountDelayed(): void {
    this.#delayed_count = null;
  }

  /** Notes that the group has purged all its delayed messages. */
  clearDelayed(): void {
    this.#delayed_count = 0;
  }
}

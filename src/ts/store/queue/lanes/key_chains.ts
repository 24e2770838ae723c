import { NumberMap } from '../collections/number_map.js';
import type { MessageTable } from '../tables/message_table.js';
import { Link } from '../tables/ref_chunk.js';

/** Stores the two links of each position. */
export type Links = Pick<MessageTable, 'link' | 'setLink'>;

/**
 * Links the messages of each key in a partition's table, in the order of their positions. A key's last message points
 * to its first, and a key with a single message has no links. The chains are rebuilt from a snapshot. They contain
 * every message that a group has scheduled and not settled. They may contain others, which differ between replicas, so
 * no result may depend on those.
 */
export class KeyChains {
  readonly #messages: Links;
  readonly #last_of_key = new NumberMap();
  /** By key: the message that `link` saw last. A replay inserts the next message of that key close behind it. */
  #hints: NumberMap | null = null;

  constructor(messages: Links) {
    this.#messages = messages;
  }

  /** The number of keys that have a chain. */
  get key_count(): number {
    return this.#last_of_key.size + (this.#hints?.size ?? 0);
  }

  /** The position of the previous message of the same key, or 0. */
  previous(position: number): number {
    return this.#messages.link(position, Link.previous);
  }

  /** The position of the next message of the same key, or 0. */
  next(position: number): number {
    const next = this.#messages.link(position, Link.next);
    return next > position ? next : 0;
  }

  /** Adds a message to the chain of its key, unless it is there already. */
  link(position: number, key_hash: number): void {
    const messages = this.#messages;
    const last = this.#last_of_key.get(key_hash);
    if (last < position) this.#last_of_key.set(key_hash, position);
    if (last === 0 || last === position) return;
    const first = messages.link(last, Link.next) || last;
    if (last < position) this.#insert(position, last, first);
    else {
      this.#hints ??= new NumberMap();
      if (messages.link(position, Link.next) === 0) {
        if (position < first) {
          this.#insert(position, 0, first);
          messages.setLink(last, Link.next, position);
        } else {
          const previous = this.#lastBefore(position, this.#hints.get(key_hash) || first);
          this.#insert(position, previous, this.next(previous));
        }
      }
      this.#hints.set(key_hash, position);
    }
  }

  /** Removes a message from the chain of its key, if it is there. */
  unlink(position: number, key_hash: number): void {
    const messages = this.#messages;
    const last = this.#last_of_key.get(key_hash);
    const [previous, next] = [this.previous(position), messages.link(position, Link.next)];
    if (position === last) this.#last_of_key.set(key_hash, previous);
    if (this.#hints?.get(key_hash) === position) this.#hints.set(key_hash, previous);
    if (next === 0) return;
    messages.setLink(position, Link.previous, 0);
    messages.setLink(position, Link.next, 0);
    if (position !== last) messages.setLink(next, Link.previous, previous);
    const before = previous || last;
    messages.setLink(before, Link.next, next === before ? 0 : next);
  }

  /** Frees the memory that a replay has used. */
  dropHints(): void {
    this.#hints = null;
  }

  /** Walks a chain from `start` to the last message before `position`. The chain must also have a later message. */
  #lastBefore(position: number, start: number): number {
    let found = start;
    while (found > position) found = this.previous(found);
    while (this.next(found) < position) found = this.next(found);
    return found;
  }

  #insert(position: number, previous: number, next: number): void {
    const messages = this.#messages;
    if (previous !== 0) messages.setLink(previous, Link.next, position);
    if (next > position) messages.setLink(next, Link.previous, position);
    messages.setLink(position, Link.previous, previous);
    messages.setLink(position, Link.next, next);
  }
}

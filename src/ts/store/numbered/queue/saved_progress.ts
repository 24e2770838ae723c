import { PROGRESS_ITEMS_MAX } from '../../../protocol/limits.js';
import type { Progress } from '../../../protocol/messages.js';

/**
 * Passes the progress of a stopped consumer on to the next one, because a cursor cannot acknowledge the finished items
 * behind an unfinished one. It is not replicated: the next consumer keeps its own copy, and a loss only repeats items.
 */
export class SavedProgress {
  readonly #by_consumer_group = new Map<number, Progress & { readonly term: number; readonly last: number }>();

  /** Saves the progress of a consumer that has fetched the items through `fetched`. That of later items stays valid. */
  save(consumer_group: number, term: number, fetched: number, progress: Progress): void {
    const own = progress.finished.filter(({ cursor_id }) => cursor_id <= fetched);
    const rest = this.between(consumer_group, term, fetched, Number.POSITIVE_INFINITY)?.finished ?? [];
    const finished = [...own, ...rest].slice(0, PROGRESS_ITEMS_MAX);
    this.#by_consumer_group.set(consumer_group, { term, finished, last: Number(finished.at(-1)?.cursor_id ?? 0n) });
  }

  /**
   * The progress of the items in (after, through], or undefined if no item after `after` is finished. Another master
   * may have outdated the progress of an earlier term.
   */
  between(consumer_group: number, term: number, after: number, through: number): Progress | undefined {
    const saved = this.#by_consumer_group.get(consumer_group);
    if (saved === undefined || saved.term !== term || saved.last <= after) return undefined;
    return { finished: saved.finished.filter(({ cursor_id }) => cursor_id > after && cursor_id <= through) };
  }

  /** Forgets a consumer group's progress, unless it reaches beyond `through`. */
  forget(consumer_group: number, through = Number.POSITIVE_INFINITY): void {
    const saved = this.#by_consumer_group.get(consumer_group);
    if (saved !== undefined && saved.last <= through) this.#by_consumer_group.delete(consumer_group);
  }
}

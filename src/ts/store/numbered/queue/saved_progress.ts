import { PROGRESS_EXCEPTIONS_MAX } from '../../../protocol/limits.js';
import type { Progress } from '../../../protocol/messages.js';

/**
 * Passes the progress of a stopped consumer on to the next one, because a cursor cannot acknowledge the finished items
 * behind an unfinished one. It is not replicated: the next consumer keeps its own copy, and a loss only repeats items.
 */
export class SavedProgress {
  readonly #by_consumer_group = new Map<number, Progress & { readonly term: number }>();

  /** Saves a consumer's progress. Earlier progress stays valid for the items that this consumer has not fetched. */
  save(consumer_group: number, term: number, progress: Progress): void {
    const rest = this.between(consumer_group, term, Number(progress.through_cursor_id), Number.POSITIVE_INFINITY);
    const { through_cursor_id } = rest ?? progress;
    const exceptions = [...progress.exceptions, ...(rest?.exceptions ?? [])];
    if (exceptions.length > PROGRESS_EXCEPTIONS_MAX) return;
    this.#by_consumer_group.set(consumer_group, { term, through_cursor_id, exceptions });
  }

  /** The progress of the items in (after, through]. Another master may have outdated that of an earlier term. */
  between(consumer_group: number, term: number, after: number, through: number): Progress | undefined {
    const saved = this.#by_consumer_group.get(consumer_group);
    if (saved === undefined || saved.term !== term || saved.through_cursor_id <= after) return undefined;
    const exceptions = saved.exceptions.filter(({ cursor_id }) => cursor_id > after && cursor_id <= through);
    return { through_cursor_id: saved.through_cursor_id, exceptions };
  }

  /** Forgets a consumer group's progress, unless it reaches beyond `through`. */
  forget(consumer_group: number, through = Number.POSITIVE_INFINITY): void {
    const saved = this.#by_consumer_group.get(consumer_group);
    if (saved !== undefined && saved.through_cursor_id <= through) this.#by_consumer_group.delete(consumer_group);
  }
}

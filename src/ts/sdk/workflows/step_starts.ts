/** Tells the server when each step began, so that a redrive keeps the steps that ran beside the named one. */
import type { Call } from './call.js';
import type { Entry, Journal } from './journal.js';

/** What the handler had got when it made a call. */
interface Start {
  readonly replayed_end: number;
  readonly new_entries: number;
  readonly failures: number;
}

/** A handler gets new outcomes in the order that they have in the journal, so their number gives an index. */
export class StepStarts {
  readonly #journal: Journal;
  /** The number of entries that earlier runs have finished. */
  readonly #earlier_entries: number;
  readonly #starts = new Map<Call, Start>();
  /** The steps whose final failures the handler has got. Such a failure takes its place only once it is recorded. */
  readonly #failures: string[] = [];
  /** The index after that of the last entry of an earlier run that the handler has got. */
  #replayed_end = 0;
  #new_entries = 0;

  constructor(journal: Journal) {
    this.#journal = journal;
    this.#earlier_entries = journal.size;
  }

  /** Notes a call that the journal does not answer. */
  noteCall(call: Call): void {
    const [replayed_end, new_entries] = [this.#replayed_end, this.#new_entries];
    this.#starts.set(call, { replayed_end, new_entries, failures: this.#failures.length });
  }

  /** Notes that a caller gets an entry. */
  noteEntry({ parent }: Call, { index }: Entry, is_new: boolean): void {
    if (is_new) this.#new_entries += 1;
    else this.#replayed_end = Math.max(this.#replayed_end, index + 1);
    this.#forgetIfNested(parent?.call);
  }

  /** Notes that a caller gets a final failure that is not recorded yet. */
  noteFailure({ name, parent }: Call): void {
    this.#failures.push(name);
    this.#forgetIfNested(parent?.call);
  }

  /** The field `start_index` of a call's request. It is undefined if the server's default is right. */
  indexOf(call: Call, has_other_calls: boolean): number | undefined {
    const start = this.#starts.get(call);
    if (start === undefined) return undefined;
    const recorded = this.#failures.filter((name, at) => at < start.failures && this.#journal.get(name));
    const added = start.new_entries + new Set(recorded).size;
    const index = added > 0 ? this.#earlier_entries + added : start.replayed_end;
    return has_other_calls || index < this.#journal.size ? Math.min(index, this.#journal.size) : undefined;
  }

  /** A step depends on the steps inside it, but the server knows that only of the outermost one. */
  #forgetIfNested(call: Call | undefined): void {
    if (call?.parent !== undefined) this.#starts.delete(call);
  }
}

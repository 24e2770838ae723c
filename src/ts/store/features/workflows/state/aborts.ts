/**
 * The aborts that handlers catch. Such an abort is kept in the journal, and leaves its message unfinished. It moves to
 * the group's `aborts`, which end a message with its lease, once the handler has ended with its error or it is forced.
 */
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { locationOf, NO_RECORD } from '../../../queue/tables/row_table.js';
import type { JournalNumber } from './journal_rows.js';
import type { Journal, Journals } from './journals.js';
import { workflowsOf } from './slot.js';

/** A `pending` abort has yet to fail a call of the handler. A `caught` one has done so, and that failure is recorded. */
export const AbortState = { none: 0, pending: 1, caught: 2 } as const;

/** Reads and changes the section `abort` of a partition's journals. */
export class CaughtAborts {
  readonly #journals: Journals;

  constructor(journals: Journals) {
    this.#journals = journals;
  }

  /** The row of a message whose handler catches aborts. */
  of(group: LeaseGroup, id: number) {
    const journal = this.#journals.get(group, id);
    return journal && this.#journals.sections.abort.get(journal);
  }

  /** One of `AbortState`. */
  stateOf(group: LeaseGroup, id: number): number {
    return this.of(group, id)?.state ?? AbortState.none;
  }

  isPending(group: LeaseGroup, id: number): boolean {
    return this.stateOf(group, id) === AbortState.pending;
  }

  isPendingIn(journal: JournalNumber): boolean {
    return this.#journals.sections.abort.get(journal)?.state === AbortState.pending;
  }

  /** Whether the handler had caught an abort when a step began. The step may have no entry yet. */
  precedes(journal: JournalNumber, name_hash: number): boolean {
    const row = this.#journals.sections.abort.get(journal);
    if (row?.state !== AbortState.caught) return false;
    const [failure, step] = [this.#journals.find(journal, row.name_hash), this.#journals.find(journal, name_hash)];
    return step === undefined || step.position > (failure?.position ?? 0);
  }

  /** Whether a message has an abort, and a step had succeeded before its clean-up began. */
  follows(group: LeaseGroup, id: number, name_hash: number): boolean {
    const journal = name_hash === 0 ? undefined : this.#journals.get(group, id);
    if (journal === undefined || this.stateOf(group, id) === AbortState.none) return false;
    const step = this.#journals.find(journal, name_hash);
    return step !== undefined && !step.is_open && !step.is_failure && !this.precedes(journal, name_hash);
  }

  /**
   * Whether an aborted dead letter or a replaced child has nothing left to clean up, given that its handler has ended
   * with the error of this step. A handler that rethrows a recorded failure is past its `catch`, and no redrive would let
   * a call take the abort.
   */
  isCleanedUp(group: LeaseGroup, journal: Journal, name_hash: number): boolean {
    const row = this.#journals.sections.abort.get(journal);
    if (row?.state !== AbortState.pending || name_hash === 0) return false;
    if (row.was_dead === 0 && !workflowsOf(group)?.child_lifecycle.isReplaced(group, journal.key)) return false;
    const step = this.#journals.find(journal, name_hash);
    if (step === undefined || step.is_open || !(step.is_failure || step.kind === StepKind.invoke)) return false;
    // A failure that follows another may be one of the clean-up.
    return !this.#journals.entries.entriesOf(journal).some(({ is_failure, rank }) => is_failure && rank < step.rank);
  }

  /** Notes that a handler catches aborts. That includes an abort that came before the handler's first write. */
  startCatching(group: LeaseGroup, journal: Journal): void {
    if (this.#journals.sections.abort.get(journal) !== undefined) return;
    const earlier = group.aborts?.rows.get(journal.key);
    if (earlier === undefined || earlier.is_forced === 1) this.#put(journal, AbortState.none, 0, null);
    else {
      this.#put(journal, AbortState.pending, group.leases.last, locationOf(earlier));
      group.aborts?.rows.remove(journal.key);
    }
  }

  /** Makes an abort pending. The journal must catch aborts. */
  request(group: LeaseGroup, id: number, reason: RecordLocation | null, was_dead = false): void {
    const journal = this.#journals.get(group, id);
    if (journal !== undefined) this.#put(journal, AbortState.pending, group.leases.last, reason, was_dead);
  }

  /** Notes that the entry of a name has recorded the error of the pending abort. */
  caught(journal: JournalNumber, name_hash: number): void {
    const { abort } = this.#journals.sections;
    const row = abort.get(journal);
    if (row?.state === AbortState.pending) abort.put({ ...row, state: AbortState.caught, name_hash });
  }

  /** Notes that a dead letter has been redriven with its abort. */
  redriven(group: LeaseGroup, id: number): void {
    const row = this.of(group, id);
    if (row !== undefined) this.#journals.sections.abort.put({ ...row, was_dead: 1 });
  }

  /** Reverses `caught`. */
  uncatch(group: LeaseGroup, id: number): void {
    const row = this.of(group, id);
    if (row !== undefined)
      this.#journals.sections.abort.put({ ...row, state: AbortState.pending, name_hash: 0, is_repeated: 0 });
  }

  /** Notes a further abort. It does not disturb a clean-up, and one that is still pending stands for both. */
  repeat(group: LeaseGroup, id: number): void {
    const row = this.of(group, id);
    if (row?.state === AbortState.caught) this.#journals.sections.abort.put({ ...row, is_repeated: 1 });
  }

  /** Ends the clean-up of a workflow that continues as new. The next run gets an abort that has come meanwhile. */
  endCleanUp(group: LeaseGroup, id: number): void {
    const row = this.of(group, id);
    if (row?.state !== AbortState.caught) return;
    workflowsOf(group)?.spareChildrenOf(group, id);
    if (row.is_repeated === 1) this.request(group, id, locationOf(row));
    else group.aborts?.drop(id);
  }

  /** Forgets a pending or caught abort, and returns whether there was one. */
  forget(group: LeaseGroup, id: number): boolean {
    const journal = this.stateOf(group, id) === AbortState.none ? undefined : this.#journals.get(group, id);
    if (journal !== undefined) this.#put(journal, AbortState.none, 0, null);
    return journal !== undefined;
  }

  #put(
    journal: JournalNumber,
    state: number,
    last_lease: number,
    reason: RecordLocation | null,
    was_dead = false,
  ): void {
    const { abort } = this.#journals.sections;
    const { instance, offset, length, checksum } = reason ?? NO_RECORD;
    const key = abort.keyOf(journal);
    abort.put({
      key,
      state,
      last_lease,
      name_hash: 0,
      is_repeated: 0,
      was_dead: Number(was_dead),
      instance,
      offset,
      length,
      checksum,
    });
  }
}

/**
 * The state of the workflows whose steps have undos or are final (docs/internals/workflows.md#undos). An acknowledged
 * workflow has undone nothing since its last start, and an aborted one has undone every step that may have begun.
 * start_records.ts and undo_command.ts apply the commands of workers, and undo_redrives.ts the redrives.
 */
import type { UndoStatus } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { isPurgedOrExpired } from '../../../queue/outcome.js';
import type { Partition } from '../../../queue/partition.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { locationOf, NO_RECORD } from '../../../queue/tables/row_table.js';
import { markUndos } from '../../../queue/tables/undo_marks.js';
import { AbortState } from './aborts.js';
import type { JournalNumber, StartRow } from './journal_rows.js';
import { type Journal, type Journals, Phase } from './journals.js';
import { workflowsOf } from './slot.js';

/** The states of a start record. */
export const StartState = {
  /** The step may have had its effect. */
  open: 0,
  /** Like `open`, but a redrive has to undo the step. */
  due: 1,
  undone: 2,
  /** The action of a final step has had no effect. */
  refused: 3,
  /** A redrive has removed a final step, which may have had its effect. */
  removed: 4,
} as const;

/** What a journal knows about its undos, besides the start records. */
export interface UndoState {
  /** A start record was accepted in this round, which lasts until the workflow continues as new. */
  has_undos: boolean;
  /** A step with an undo has begun in some round. */
  had_undo: boolean;
  /** The same has happened in a descendant. */
  child_had_undo: boolean;
  /** The workflow has been acknowledged, so any further run is a replay. */
  was_acknowledged: boolean;
  /** The round has an effect that nothing can undo: that of a final step, or of a child that an abort has not stopped. */
  is_irreversible: boolean;
  /** All steps are being undone, because of an abort or a refusal. */
  undoes_all: boolean;
  /** The journal restarts after the undos, because of a redrive. */
  restarts: boolean;
  /** No undo is left. */
  is_done: boolean;
  /** The message has been delivered once more for its undos, after an attempt that has missed them. */
  had_extra_run: boolean;
  /** From level 9: an abort waits for the children of invokes, although there are no undos (deferred_aborts.ts). */
  defers_abort: boolean;
  /** With `restarts`: the step that the redrive has named, or 0. */
  from_step_hash: number;
  /** The numbers of the start records with undos that are open or due, and that are undone. */
  pending: number;
  undone: number;
  /** The number of the final steps that are not refused. */
  finals: number;
  /** The error of the refusal that has started the undos. With `defers_abort`: the reason why that abort is too late. */
  reason: RecordLocation | null;
}

/** The bits with which the column `flags` stores the fields of `UndoState`. */
// biome-ignore format: the bits share lines.
const Flag = {
  has_undos: 1, had_undo: 2, child_had_undo: 4, was_acknowledged: 8, is_irreversible: 16, undoes_all: 32, restarts: 64,
  is_done: 128, had_extra_run: 256, defers_abort: 512,
} as const;
const FLAG_NAMES = Object.keys(Flag) as (keyof typeof Flag)[];

/** The state of a journal without the row `undo`. */
// biome-ignore format: the fields share lines.
export const NO_UNDOS: Readonly<UndoState> = {
  has_undos: false, had_undo: false, child_had_undo: false, was_acknowledged: false, is_irreversible: false,
  undoes_all: false, restarts: false, is_done: false, had_extra_run: false, from_step_hash: 0, pending: 0, undone: 0,
  finals: 0, reason: null, defers_abort: false,
};

/** Identifies a journal and its message. */
type JournalName = Pick<Journal, 'key' | 'number'>;

/** Reads and changes the sections `undo` and `starts` of a partition's journals. */
export class Undos {
  readonly #partition: Partition;
  readonly #journals: Journals;

  constructor(partition: Partition, journals: Journals) {
    this.#partition = partition;
    this.#journals = journals;
  }

  /** A copy of a journal's state, if it has one. A change takes effect when the copy is saved. */
  of(journal: JournalNumber | undefined): UndoState | undefined {
    const row = journal && this.#journals.sections.undo.get(journal);
    if (row === undefined) return undefined;
    const { flags, from_step_hash, pending, undone, finals } = row;
    // Every step reads the state several times, and a literal is much faster than a loop.
    return {
      has_undos: (flags & Flag.has_undos) !== 0,
      had_undo: (flags & Flag.had_undo) !== 0,
      child_had_undo: (flags & Flag.child_had_undo) !== 0,
      was_acknowledged: (flags & Flag.was_acknowledged) !== 0,
      is_irreversible: (flags & Flag.is_irreversible) !== 0,
      undoes_all: (flags & Flag.undoes_all) !== 0,
      restarts: (flags & Flag.restarts) !== 0,
      is_done: (flags & Flag.is_done) !== 0,
      had_extra_run: (flags & Flag.had_extra_run) !== 0,
      defers_abort: (flags & Flag.defers_abort) !== 0,
      from_step_hash,
      pending,
      undone,
      finals,
      reason: locationOf(row),
    };
  }

  save(group: LeaseGroup, journal: JournalName, state: UndoState): void {
    const { undo } = this.#journals.sections;
    const { from_step_hash, pending, undone, finals } = state;
    const { instance, offset, length, checksum } = state.reason ?? NO_RECORD;
    const flags = FLAG_NAMES.reduce((sum, name) => (state[name] ? sum + Flag[name] : sum), 0);
    const key = undo.keyOf(journal);
    undo.put({ key, flags, from_step_hash, pending, undone, finals, instance, offset, length, checksum });
    this.#mark(group, journal.key, state);
  }

  /** Updates the marks by which purges and replays spare a message, after an abort has entered its group's table. */
  publish(group: LeaseGroup, id: number): void {
    const state = this.#stateOf(group, id);
    if (state !== undefined) this.#mark(group, id, state);
  }

  // Questions.

  /** Whether a start record was accepted in the present round. */
  has(journal: JournalNumber | undefined): boolean {
    return this.of(journal)?.has_undos === true;
  }

  /** Whether a workflow has begun its undos, and has not been restarted since. */
  isUndoing(journal: JournalNumber | undefined): boolean {
    const state = this.of(journal);
    return state !== undefined && (state.undoes_all || state.restarts);
  }

  /** Whether a workflow may do nothing but undo its steps. */
  mustUndo(journal: JournalNumber | undefined): boolean {
    const state = this.of(journal);
    if (journal === undefined || !state?.has_undos) return false;
    return state.undoes_all || state.restarts || this.#hasAbort(journal);
  }

  /** Whether a workflow ignores an abort that is not forced, and undoes nothing after a refusal. */
  isTooLate(group: LeaseGroup, id: number): boolean {
    const state = this.#stateOf(group, id);
    return state !== undefined && (state.finals > 0 || isSettled(state)) && !group.isAborted(id);
  }

  /** Whether an abort is too late only because a final step has begun, whose outcome is unknown. */
  awaitsFinalStep(group: LeaseGroup, id: number): boolean {
    const state = this.#stateOf(group, id);
    return state !== undefined && state.finals > 0 && !isSettled(state);
  }

  /** Whether a replay must send no child again. The copy would have the keys of steps that may have been undone. */
  keepsJournal(journal: Journal): boolean {
    const state = this.of(journal);
    return state !== undefined && (state.child_had_undo || (state.had_undo && journal.parent !== 0));
  }

  /** What a replay passes on to the next journal, if anything. */
  marksOf(journal: JournalNumber | undefined): UndoState | undefined {
    const state = this.of(journal);
    if (state === undefined) return undefined;
    const { had_undo, was_acknowledged } = state;
    return { ...NO_UNDOS, had_undo, was_acknowledged, is_irreversible: state.is_irreversible || state.finals > 0 };
  }

  /** The start records of the steps that an abort would undo, or that are being undone, in the order of their undos. */
  pendingOf(group: LeaseGroup, journal: JournalName): StartRow[] {
    if (!this.of(journal)?.pending || this.isTooLate(group, journal.key)) return [];
    return this.#journals.sections.starts.list(journal).filter(needsUndo).reverse();
  }

  /** The start records of the undone steps, in the order of their undos. */
  undoneOf(journal: JournalNumber): StartRow[] {
    const starts = this.of(journal)?.undone ? this.#journals.sections.starts.list(journal) : [];
    return starts.filter(({ state }) => state === StartState.undone).reverse();
  }

  /** The start record of a final step that has begun, and has not been refused. */
  openFinal(journal: JournalNumber, name_hash: number): StartRow | undefined {
    const starts = this.#journals.sections.starts.list(journal, name_hash);
    return starts.find(({ undo_hash, state }) => undo_hash === 0 && state === StartState.open);
  }

  /** The part of a message's status, if it has undos or ignores aborts. */
  statusOf(group: LeaseGroup, id: number): UndoStatus | undefined {
    const state = this.#stateOf(group, id);
    const is_too_late = state !== undefined && this.isTooLate(group, id);
    if (state === undefined || !(state.has_undos || is_too_late)) return undefined;
    const has_begun = state.restarts || (state.undoes_all && !state.is_irreversible);
    const is_undoing = has_begun && !state.is_done && !group.isAborted(id);
    return { pending: is_too_late ? 0 : state.pending, undone: state.undone, is_undoing, is_too_late };
  }

  /**
   * Whether a step is the undo of the step `undone_hash`. Throws QueueError if that step must not be undone now. In a
   * workflow without undos, such a name means nothing.
   */
  checkUndo(journal: JournalNumber | undefined, undone_hash: number): boolean {
    const state = undone_hash === 0 ? undefined : this.of(journal);
    if (journal === undefined || !state?.has_undos) return false;
    const is_due = this.#journals.sections.starts.list(journal, undone_hash).some((each) => isDue(each, state));
    checkArgument(is_due, 'the undo of this step is not due: run only those that /undo has listed', 'name');
    return true;
  }

  // Events.

  /** Notes that the value of a step has been recorded. Unless `undone_hash` is 0, its name is that of an undo. */
  succeeded(group: LeaseGroup, journal: JournalName, name_hash: number, undone_hash: number): void {
    const state = this.of(journal);
    if (state === undefined) return;
    const { starts } = this.#journals.sections;
    const start = undone_hash === 0 ? undefined : starts.list(journal, undone_hash).find(needsUndo);
    if (start !== undefined) {
      starts.put({ ...start, state: StartState.undone });
      this.save(group, journal, { ...state, pending: state.pending - 1, undone: state.undone + 1 });
    } else if (state.finals > 0 && this.openFinal(journal, name_hash) !== undefined)
      this.save(group, journal, { ...state, is_irreversible: true });
  }

  /** Notes that a final step has had no effect. It does nothing for any other step. */
  refuseFinal(group: LeaseGroup, journal: JournalName, name_hash: number): void {
    const state = this.of(journal);
    const start = this.openFinal(journal, name_hash);
    if (state === undefined || start === undefined) return;
    const lease = group.unsettled.get(journal.key)?.lease ?? 0;
    this.#journals.sections.starts.put({ ...start, state: StartState.refused, lease });
    this.save(group, journal, { ...state, finals: state.finals - 1 });
    // The parent of a child may be waiting for it to end, after an abort that was too late.
    workflowsOf(group)?.child_lifecycle.abortAgain(group, journal.key);
  }

  /** Notes that a child of a spawn or an invoke of the present round has been acknowledged. */
  childAcknowledged(group: LeaseGroup, journal: JournalName, name_hash: number): void {
    const state = this.of(journal);
    if (state === undefined || state.is_done) return;
    const starts = this.#journals.sections.starts.list(journal, name_hash);
    const has_undo = starts.some(({ undo_hash }) => undo_hash !== 0);
    // A final invoke counts even if it was refused, because an operator may have redriven its child since.
    const is_final = starts.some(({ undo_hash }) => undo_hash === 0);
    const was_to_stop = !has_undo && (state.undoes_all || this.#hasAbort(journal));
    if (was_to_stop || is_final) this.save(group, journal, { ...state, is_irreversible: true });
  }

  /** Notes that a purge has removed a child past its final step. Its parent must not take that end for a refusal. */
  childPurgedTooLate(group: LeaseGroup, journal: JournalName, name_hash: number): void {
    const state = this.of(journal);
    const has_undo = this.#journals.sections.starts.list(journal, name_hash).some(({ undo_hash }) => undo_hash !== 0);
    if (state !== undefined && !state.is_done && !has_undo)
      this.save(group, journal, { ...state, is_irreversible: true });
  }

  /** Notes that a child or one of its descendants has begun a step with an undo. */
  childHadUndo(group: LeaseGroup, journal: JournalName): void {
    const { key: id } = journal;
    const has_ended = this.#journals.get(group, id)?.phase === Phase.ended;
    // A workflow without a state of its own may have been acknowledged before this report.
    const has_failed = group.isAbortRequested(id) || group.dead.firstWithId(id) !== undefined;
    const was_acknowledged = has_ended && !has_failed && !isPurgedOrExpired(this.#partition, group, id);
    this.save(group, journal, { ...(this.of(journal) ?? { ...NO_UNDOS, was_acknowledged }), child_had_undo: true });
    workflowsOf(group)?.child_lifecycle.reportUndo(group, id);
  }

  acknowledged(group: LeaseGroup, journal: JournalName): void {
    const state = this.of(journal);
    if (state !== undefined) this.save(group, journal, { ...state, was_acknowledged: true });
  }

  /** Drops the start records of a workflow that continues as new. */
  endRound(group: LeaseGroup, journal: JournalName): void {
    const state = this.of(journal);
    if (state === undefined) return;
    const { had_undo, child_had_undo, was_acknowledged } = state;
    this.#journals.sections.starts.clear(journal);
    this.save(group, journal, { ...NO_UNDOS, had_undo, child_had_undo, was_acknowledged });
  }

  /** Forgets all undos of a message whose journal is about to be dropped or cleared. */
  forget(group: LeaseGroup, id: number): void {
    const journal = this.#journals.get(group, id);
    if (journal === undefined || this.of(journal) === undefined) return;
    this.#journals.sections.undo.clear(journal);
    this.#mark(group, id, NO_UNDOS);
  }

  /**
   * Whether a message whose attempt has failed must be ready again at once, because its worker has missed an abort. That
   * is true only once, so that a worker which never begins the undos makes a dead letter.
   */
  takeExtraRun(group: LeaseGroup, id: number): boolean {
    const journal = this.#journals.get(group, id);
    const state = this.of(journal);
    if (journal === undefined || !state?.has_undos || !this.#hasAbort(journal)) return false;
    if (state.undoes_all || state.had_extra_run) return false;
    this.save(group, journal, { ...state, had_extra_run: true });
    return true;
  }

  /**
   * Whether a message whose ack has been refused must be ready again at once. That is also true only once. A later lease
   * expires instead, so that a worker which knows no undos uses up its attempts.
   */
  takeRunAfterAck(group: LeaseGroup, id: number): boolean {
    const journal = this.#journals.get(group, id);
    const state = this.of(journal);
    if (journal === undefined || state === undefined || state.had_extra_run) return false;
    this.save(group, journal, { ...state, had_extra_run: true });
    return true;
  }

  #stateOf(group: LeaseGroup, id: number): UndoState | undefined {
    return this.of(this.#journals.get(group, id));
  }

  #hasAbort(journal: JournalNumber): boolean {
    return this.#journals.sections.abort.get(journal)?.state === AbortState.pending;
  }

  #mark(group: LeaseGroup, id: number, state: UndoState): void {
    const has_open_undos = mayStillUndo(state) && !group.isAborted(id);
    // A redrive renews the keys of undone steps only after its last undo.
    const blocks_replay = (state.had_undo || state.child_had_undo) && (!state.was_acknowledged || state.restarts);
    markUndos(this.#partition, group, id, { has_open_undos, blocks_replay });
  }
}

/** Whether a step has an undo that has not run. */
export function needsUndo({ undo_hash, state }: StartRow): boolean {
  return undo_hash !== 0 && state !== StartState.undone;
}

/** Whether a workflow in this state has to run the undo of a step. */
export function isDue(start: StartRow, { undoes_all, is_irreversible }: UndoState): boolean {
  return start.state === StartState.due || (undoes_all && !is_irreversible && needsUndo(start));
}

/** Whether the effects of a workflow will stay, whatever its unfinished steps do. */
function isSettled({ is_irreversible, was_acknowledged, had_undo }: UndoState): boolean {
  return is_irreversible || (was_acknowledged && had_undo);
}

function mayStillUndo(state: UndoState): boolean {
  return state.pending > 0 && (state.restarts || !isSettled(state));
}

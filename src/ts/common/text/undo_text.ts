/** Puts the undos of workflows into words, for the command line and the console. */

/** Begins the name of the journal entry of an undo. The name of its step follows. */
export const UNDO_PREFIX = 'phxqueue:undo:';

/** The fields of a status that concern undos, as the HTTP API returns them. */
export interface UndoStatus {
  readonly outcome?: string | undefined;
  readonly undoing?: boolean | undefined;
  readonly abort_requested?: boolean | undefined;
  readonly undos_pending?: number | undefined;
  readonly pending_undos?: readonly string[] | undefined;
  readonly undone_steps?: readonly string[] | undefined;
}

/** The step that a journal entry undoes, if that entry is an undo. */
export function stepUndoneBy(name: string): string | undefined {
  return name.startsWith(UNDO_PREFIX) ? name.slice(UNDO_PREFIX.length) : undefined;
}

/** The name of a journal entry for people, such as "charge" or "undo of charge". */
export function stepTitle(name: string): string {
  const step = stepUndoneBy(name);
  return step === undefined ? name : `undo of ${step}`;
}

/** Whether a forced abort has ended a workflow before its undos. */
export function skippedUndos({ outcome, undos_pending }: UndoStatus): boolean {
  return outcome === 'aborted' && Boolean(undos_pending);
}

/** Whether a workflow has a reason to run its undos. */
export function mustUndo({ undoing, abort_requested }: UndoStatus): boolean {
  return undoing === true || abort_requested === true;
}

/** What has become of the undo of a step. */
export type UndoNote = 'can be undone' | 'undo pending' | 'undone' | 'undo skipped';

/** Says whether a recorded step can be undone, is about to be, has been, or never will be. */
export function undoNoteOf(name: string, status: UndoStatus): UndoNote | undefined {
  if (status.undone_steps?.includes(name)) return 'undone';
  if (!status.pending_undos?.includes(name)) return undefined;
  if (skippedUndos(status)) return 'undo skipped';
  return mustUndo(status) ? 'undo pending' : 'can be undone';
}

/** Lists the steps that an abort would undo. A listing has only their number. Returns undefined if there are none. */
export function describePendingUndos({ undos_pending, pending_undos }: UndoStatus): string | undefined {
  if (!undos_pending) return undefined;
  return pending_undos?.join(', ') || `${undos_pending} ${undos_pending === 1 ? 'step' : 'steps'}`;
}

/** Says how many workflows a drop, a purge or a replay has left out, and why. */
export function describeLeftOut(count: number, action: 'drop' | 'purge' | 'replay'): string {
  const workflows = `${count.toLocaleString('en')} ${count === 1 ? 'workflow' : 'workflows'}`;
  return action === 'replay'
    ? `Left out ${workflows} with undos that ${count === 1 ? 'has' : 'have'} not succeeded.`
    : `Left out ${workflows} with undos pending.`;
}

/**
 * What a redrive does to a workflow with undos. A step that is to run again under a new key must be undone first, and
 * the handler needs the whole journal to find that undo. The redrive therefore removes entries only after the undos.
 */
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { hasChildren, namesOf, type Removal, removalFrom, removedFrom } from './dependents.js';
import {
  type Entry,
  inFinishedOrder,
  RECOVERED,
  type RestartRow,
  type SpawnRow,
  type StartRow,
} from './journal_rows.js';
import type { Journal } from './journals.js';
import { replaceChildren } from './replace_children.js';
import type { Workflows } from './state.js';
import { NO_UNDOS, needsUndo, StartState, type UndoState } from './undos.js';

const NOTHING: Removal = { removed: new Set(), renewed: new Set() };

/** Updates the undos of a redriven workflow, and returns what is to be removed from its journal now. */
export function planRedrive(
  workflows: Workflows,
  group: LeaseGroup,
  journal: Journal,
  entries: readonly Entry[],
  request: RestartRow,
): Removal {
  const { undos, journals } = workflows;
  // An aborted workflow only continues its undos.
  if (group.isAbortRequested(journal.key)) return NOTHING;
  const state = undos.of(journal) ?? { ...NO_UNDOS };
  const starts = journals.sections.starts.list(journal);
  // A status names an undo that has failed like any other step, but a redrive can only continue it.
  const named = starts.some(({ undo_hash }) => undo_hash === request.from_step_hash) ? 0 : request.from_step_hash;
  const from_step_hash = earlierStep(entries, state.from_step_hash, named);
  let removal = removalFrom(entries, from_step_hash);
  if (state.is_irreversible) state.undoes_all = false;
  if (findStoppedSpawns(workflows, journal).some(({ name_hash }) => !removal.removed.has(name_hash))) {
    // The undos stay finished, so the next run only makes the dead letter again.
    undos.save(group, journal, { ...state, restarts: false, from_step_hash: 0 });
    return NOTHING;
  }
  if (state.is_done) removal = withUndone(removal, entries, starts, journals.sections.spawns.list(journal), state);
  const stored = namesOf(entries.filter(({ is_open, kind }) => !is_open || kind !== StepKind.run));
  const takes_unfinished = removal.removed.size > 0 || request.is_renewed === 1;
  const isAffected = ({ name_hash }: StartRow): boolean =>
    removal.removed.has(name_hash) || (takes_unfinished && !stored.has(name_hash));
  // The refusal of a new key would not show that the earlier one has had no effect.
  const isOpenFinal = (each: StartRow): boolean => each.undo_hash === 0 && each.state !== StartState.refused;
  if (request.is_renewed === 1 && starts.some(isOpenFinal)) state.is_irreversible = true;
  const due = state.is_done ? [] : starts.filter((each) => needsUndo(each) && isAffected(each));
  if (state.is_done || !(due.length > 0 || state.undoes_all || state.restarts)) {
    keepStarts(workflows, journal, starts, isAffected);
    const over = { undoes_all: false, restarts: false, is_done: false, from_step_hash: 0, undone: 0, reason: null };
    undos.save(group, journal, { ...state, ...over });
    return removal;
  }
  for (const start of due) journals.sections.starts.put({ ...start, state: StartState.due });
  const restarts = state.restarts || from_step_hash !== 0 || !state.undoes_all;
  undos.save(group, journal, { ...state, restarts, from_step_hash });
  replaceChildren(workflows, journal, removal.removed);
  return NOTHING;
}

/**
 * The spawns that a redrive after the undos of a refusal could neither repeat nor keep. Some of their children are
 * acknowledged, and may have undos, so none is sent again (`withUndone`). The others have ended for good, and no join
 * has told the handler, which would continue without their work.
 */
export function findStoppedSpawns({ journals, undos, level }: Workflows, journal: Journal): Entry[] {
  const state = undos.of(journal);
  if (!state?.is_done || !state.undoes_all || !state.child_had_undo || !hasFeature(level, 'stopped_spawns')) return [];
  const spawns = journals.sections.spawns.list(journal);
  const partial = namesOf(spawns.filter(({ acknowledged, failed }) => acknowledged > 0 && failed > 0));
  const entries = journals.entries.entriesOf(journal);
  const seen = inFinishedOrder(entries).findLast(({ kind, failed }) => kind === StepKind.join && failed > 0);
  return entries.filter(({ name_hash, start_rank }) => partial.has(name_hash) && start_rank > (seen?.rank ?? -1));
}

/** Of the steps that two redrives have named, the one that removes more. Either may be 0. */
function earlierStep(entries: readonly Entry[], first: number, second: number): number {
  if (first === 0 || second === 0) return first || second;
  return removedFrom(entries, second).has(first) || removedFrom(entries, first).size === 0 ? second : first;
}

/**
 * Adds to a removal the undone steps, their undos and, after a refusal, the spawns whose children have all failed. These
 * get new keys. What depends on them is removed too and keeps its key, as does a spawn with some failed children.
 */
function withUndone(
  named: Removal,
  entries: readonly Entry[],
  starts: readonly StartRow[],
  spawns: readonly SpawnRow[],
  { undoes_all, child_had_undo }: UndoState,
): Removal {
  const undone = starts.filter(({ state }) => state === StartState.undone);
  const incomplete = spawns.filter(({ failed }) => undoes_all && failed > 0);
  const failed = incomplete.filter(
    ({ acknowledged, failure_marks }) => acknowledged + (failure_marks & RECOVERED) === 0,
  );
  const outermost = new Set([...namesOf([...undone, ...failed]), ...undone.map(({ undo_hash }) => undo_hash)]);
  const nested = namesOf(entries.filter(({ outer_hash }) => outermost.has(outer_hash)));
  const renewed = new Set([...named.renewed, ...outermost, ...nested]);
  const causes = namesOf([...undone, ...(child_had_undo ? failed : incomplete)]);
  // An entry that depends on any of these also began after the first of them had ended.
  const recorded = entries.filter(({ name_hash }) => causes.has(name_hash));
  const firsts = [inFinishedOrder(recorded)[0], recorded.find((each) => each.is_open && hasChildren(each))];
  const dependents = firsts.flatMap((first) => (first === undefined ? [] : [...removedFrom(entries, first.name_hash)]));
  const removed = new Set([...named.removed, ...renewed, ...causes, ...dependents]);
  // A second copy of a child would have the keys of the first, which may have been undone or could be.
  const staying = spawns.filter(({ name_hash }) => child_had_undo && removed.has(name_hash) && !renewed.has(name_hash));
  for (const { name_hash } of staying) removed.delete(name_hash);
  return { removed, renewed, unordered: namesOf(staying) };
}

/** Drops the start records of undone and refused steps. That of a removed final step stays, and keeps aborts too late. */
function keepStarts(
  { journals }: Workflows,
  journal: Journal,
  starts: readonly StartRow[],
  isRemoved: (start: StartRow) => boolean,
): void {
  const section = journals.sections.starts;
  const isDropped = (start: StartRow): boolean =>
    start.state === StartState.undone || (start.state === StartState.refused && isRemoved(start));
  section.clear(journal);
  for (const [place, start] of starts.filter((each) => !isDropped(each)).entries()) {
    const state = start.undo_hash === 0 && isRemoved(start) ? StartState.removed : start.state;
    section.put({ ...start, key: section.keyOf(journal, place), state });
  }
}

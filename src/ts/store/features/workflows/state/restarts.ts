/** What a redrive does to a journal: it restarts the attempts of the steps, and may remove entries. */

import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { NO_RECORD } from '../../../queue/tables/row_table.js';
import { AbortState } from './aborts.js';
import { hasChildren, removalFrom } from './dependents.js';
import { failedInvokesOf, failedJoinOf, recountRedrivenChildren } from './join_repairs.js';
import { type ChildRow, type Entry, inFinishedOrder, type Signal } from './journal_rows.js';
import type { Journal } from './journals.js';
import { replaceChildren } from './replace_children.js';
import { workflowsOf } from './slot.js';
import { NO_CHILDREN } from './spawned.js';
import type { Workflows } from './state.js';
import { planRedrive } from './undo_redrives.js';
import { keepVersion, lastingVersionOf } from './versions.js';

/** The cost in steps that each entry adds to a restart. */
const ENTRY_COST = 0.25;
/** The cost in steps that each part of any spawn adds to the search for replaced children. */
const PART_COST = 0.002;

/**
 * Restarts the attempts of a redriven message's steps. Unless `from_step_hash` is 0, it also removes the entry of that name
 * and all that could depend on it. If the command has no steps left, that happens before the journal is next used.
 */
export function restart(group: LeaseGroup, id: number, from_step_hash: number, now: CommandContext): void {
  // An aborted workflow cannot repeat such a step, and would never reach the `catch` that undoes it.
  const keeps_step =
    hasFeature(now.level, 'lasting_aborts') && workflowsOf(group)?.aborts.follows(group, id, from_step_hash);
  restartJournal(group, id, keeps_step ? 0 : from_step_hash, now);
  workflowsOf(group)?.child_lifecycle.abortAgain(group, id);
}

function restartJournal(group: LeaseGroup, id: number, from_step_hash: number, now: CommandContext): void {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journal === undefined || journals === undefined || !hasFeature(now.level, 'workflow_control')) return;
  if (journals.failedStepOf(group, id) !== undefined) journals.forgetFailedStep(journal);
  const may_have_failed_join = journal.parent !== 0 && hasFeature(now.level, 'join_repairs');
  const is_finished = journal.entries === journal.finished && !workflowsOf(group)?.undos.isUndoing(journal);
  if (from_step_hash === 0 && is_finished && !may_have_failed_join) return;
  const { restart: section } = journals.sections;
  const earlier = section.get(journal);
  section.put({
    key: section.keyOf(journal),
    from_step_hash: from_step_hash || (earlier?.from_step_hash ?? 0),
    is_renewed: earlier?.is_renewed ?? 0,
  });
  const may_replace = from_step_hash !== 0 && journal.parent !== 0 && hasFeature(now.level, 'replaced_children');
  const parts = may_replace ? (workflowsOf(group)?.spawned.parts.count ?? 0) : 0;
  if (now.steps().take(ENTRY_COST * journal.entries + PART_COST * parts)) finishRestart(group, id);
}

/** Makes the changes that `restart` has put off, if there are any. */
export function finishRestart(group: LeaseGroup, id: number): void {
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  const request = journal && workflows?.journals.sections.restart.get(journal);
  if (workflows === null || journal === undefined || request === undefined) return;
  const { journals, aborts } = workflows;
  const [entries, signals] = [journals.entries.entriesOf(journal), journals.entries.signalsOf(journal)];
  const version = lastingVersionOf(journals, group, journal);
  const repeats_join = hasFeature(workflows.level, 'join_repairs') && !workflows.undos.isUndoing(journal);
  const from_step_hash = request.from_step_hash || (repeats_join ? failedJoinOf(journals, journal, entries) : 0);
  const { removed, renewed, unordered } = workflows.undos.has(journal)
    ? planRedrive(workflows, group, journal, entries, { ...request, from_step_hash })
    : removalFrom(entries, from_step_hash);
  const reopened = repeats_join && request.from_step_hash === 0 ? failedInvokesOf(workflows, journal) : undefined;
  const kept = without(reopen(entries, reopened), removed).map((each) =>
    unordered?.has(each.name_hash) ? { ...each, start_rank: 0 } : each,
  );
  const rows = removed.size === 0 ? signals : unreadAgain(entries, signals, removed);
  const waits_at = journals.entries.entryAt(journal, journal.wait)?.name_hash;
  journals.entries.rewrite(journal, [...kept, ...rows]);
  journals.sections.restart.clear(journal);
  // The journal may have no other row to reserve its number.
  journals.forgetFailedStep(journal);
  if (removed.size > 0) {
    if (hasFeature(workflows.level, 'replaced_children')) replaceChildren(workflows, journal, removed);
    removeChildren(workflows, journal, entries, removed);
    // The handler may not reach these steps again, or only after new actions.
    journals.sections.started.clear(journal);
    raiseGeneration(workflows, journal, workflows.wall_ms);
    journals.countRepeats(journal, [...renewed]);
    const abort = aborts.of(group, id);
    if (abort?.state === AbortState.caught && removed.has(abort.name_hash)) {
      // The failure that has caught the abort is gone, so the abort is pending again. Below level 7, it ends.
      if (hasFeature(workflows.level, 'lasting_aborts')) workflows.aborts.uncatch(group, id);
      else group.aborts?.drop(id);
    }
  }
  const sourced = journals.withSources(journal, kept);
  const carried_bytes = journals.sections.generation.get(journal)?.length ?? 0;
  journal.bytes = sourced.reduce((sum, { length, source }) => sum + length + (source?.length ?? 0), carried_bytes);
  journal.entries = kept.length;
  journal.finished = inFinishedOrder(kept).length;
  const wait = waits_at === undefined ? undefined : journals.find(journal, waits_at);
  journal.wait = wait === undefined ? 0 : wait.position - journals.entries.keyOf(journal);
  keepVersion(journals, journal, version);
  journals.save(group, journal);
}

/** Opens finished invokes again, and closes the gaps in the ranks. Their deadlines are forgotten. */
function reopen(entries: readonly Entry[], names: ReadonlySet<number> | undefined): readonly Entry[] {
  if (!names?.size) return entries;
  const ranks = ranksWithout(entries, names);
  const open = { is_open: true, rank: 0, time_ms: Number.POSITIVE_INFINITY, failed: 0 };
  return entries.map((each) => ({ ...withRanks(each, ranks), ...(names.has(each.name_hash) && open) }));
}

/** By each old rank: the new one of the first entry that stays from there on. */
function ranksWithout(entries: readonly Entry[], removed: ReadonlySet<number>): number[] {
  const ranks = [0, 1];
  for (const { name_hash } of inFinishedOrder(entries))
    ranks.push((ranks.at(-1) ?? 0) + Number(!removed.has(name_hash)));
  return ranks;
}

function withRanks(entry: Entry, ranks: readonly number[]): Entry {
  return { ...entry, rank: ranks[entry.rank] ?? 0, start_rank: ranks[entry.start_rank] ?? 0 };
}

/** Returns the entries that stay, without gaps in their ranks. The next entry's rank follows from the number of entries. */
function without(entries: readonly Entry[], removed: ReadonlySet<number>): Entry[] {
  const ranks = ranksWithout(entries, removed);
  return entries
    .filter((each) => !removed.has(each.name_hash) && !(each.is_open && each.kind === StepKind.run))
    .map((each) => withRanks(each, ranks));
}

/** The signals of a journal after some entries have been removed. A gap that a removed wait has reached is forgotten. */
function unreadAgain(entries: readonly Entry[], signals: readonly Signal[], removed: ReadonlySet<number>): Signal[] {
  const readers = new Set(signals.map(({ reader_hash }) => reader_hash));
  const unread = { reader_hash: 0, is_late: false, is_gap: false };
  const plain = { id_hash: 0, is_watched: false, was_read: false };
  // Below feature level 5, a wait has taken over the record of its signal.
  const taken = entries
    .filter(({ kind, total, name_hash }) => kind === StepKind.signal && total > 0 && !readers.has(name_hash))
    .filter(({ name_hash }) => removed.has(name_hash))
    .map(({ position, name_hash, time_ms, instance, offset, length, checksum }) => {
      return { position, name_hash, time_ms, instance, offset, length, checksum, ...plain, ...unread };
    });
  const others = signals.flatMap((signal) => {
    // A late signal would make the next one of its name a duplicate.
    if (signal.is_late) return removed.has(signal.name_hash) ? [] : signal;
    if (!removed.has(signal.reader_hash)) return signal;
    return signal.is_gap ? [] : { ...signal, ...unread };
  });
  return [...taken, ...others];
}

/** Takes the children of removed spawns out of the parent's counts. Those that still run are not counted later either. */
function removeChildren(
  workflows: Workflows,
  journal: Journal,
  entries: readonly Entry[],
  removed: ReadonlySet<number>,
): void {
  const { spawns, children } = workflows.journals.sections;
  const parent = workflows.spawned.parents.get(journal.parent);
  const with_children = entries.filter(hasChildren);
  if (parent === undefined || with_children.every(({ name_hash }) => removed.has(name_hash))) {
    detachChildren(workflows, journal);
    return;
  }
  const totals = new Map(with_children.map(({ name_hash, total }) => [name_hash, total]));
  const rows = spawns.list(journal);
  const kept = rows.filter(({ name_hash }) => !removed.has(name_hash));
  const kept_end = kept.reduce((end, { end_index }) => Math.max(end, end_index), 0);
  const ended_before = parent.acknowledged + parent.failed;
  for (const { name_hash, first_index, end_index, acknowledged, failed } of rows) {
    if (!removed.has(name_hash)) continue;
    const total = totals.get(name_hash) ?? 0;
    parent.total -= total;
    parent.acknowledged -= acknowledged;
    parent.failed -= failed;
    workflows.countRemovedChildren(journal, total - acknowledged - failed);
    // The parts of two spawns may have alternated, and their indexes with them.
    const from = end_index - first_index === total ? first_index : Math.max(first_index, kept_end);
    parent.detail_bytes = Math.max(0, parent.detail_bytes - children.clear(journal, from, end_index));
  }
  const ended = parent.acknowledged + parent.failed;
  if (ended < ended_before) lowerRanks(workflows, journal, ended);
  workflows.spawned.save(parent);
  spawns.clear(journal);
  for (const [place, spawn] of kept.entries()) spawns.put({ ...spawn, key: spawns.keyOf(journal, place) });
  recountRedrivenChildren(workflows.journals, journal);
}

/** A join lists the children whose ranks do not exceed its count, so no rank may be above the parent's count. */
function lowerRanks({ journals }: Workflows, journal: Journal, rank: number): void {
  const { children } = journals.sections;
  const above: ChildRow[] = [];
  for (const row of children.from(journal, 0)) if (row.rank > rank) above.push(row);
  for (const row of above) children.put({ ...row, rank });
}

/** Stops counting all children of a journal. While some of them run, it keeps its parent's row, so that an abort reaches them. */
export function detachChildren(workflows: Workflows, journal: Journal): void {
  const { children, spawns, removed_children, redriven_children } = workflows.journals.sections;
  const parent = workflows.spawned.parents.get(journal.parent);
  const { total, acknowledged, failed } = parent ?? NO_CHILDREN;
  const unfinished = total - acknowledged - failed + (removed_children.get(journal)?.unfinished ?? 0);
  for (const section of [children, spawns, removed_children, redriven_children]) section.clear(journal);
  if (parent !== undefined && unfinished + workflows.spawned.statsOf(parent.key).counted > 0) {
    removed_children.put({ key: removed_children.keyOf(journal), unfinished, includes_unnamed: 1 });
    workflows.spawned.save({ ...parent, ...NO_CHILDREN, detail_bytes: 0 });
  } else {
    workflows.detachParent(journal);
    journal.parent = 0;
  }
}

/** With `carried`, the workflow continues as new. Otherwise the carried value stays. */
export function raiseGeneration(
  { journals }: Workflows,
  journal: Journal,
  since_ms: number,
  carried?: RecordLocation,
): void {
  const section = journals.sections.generation;
  const earlier = section.get(journal);
  const { instance, offset, length, checksum } = carried ?? earlier ?? NO_RECORD;
  const generation = (earlier?.generation ?? 0) + 1;
  const continuations = (earlier?.continuations ?? 0) + Number(carried !== undefined);
  section.put({ key: section.keyOf(journal), generation, continuations, since_ms, instance, offset, length, checksum });
}

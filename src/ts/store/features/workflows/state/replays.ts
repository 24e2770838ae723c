/**
 * What a replay keeps of the journal of a message with stable keys. The replayed run must take the same path, because a
 * step on another path would have another key, and so a second effect.
 */
import { JOURNAL_ENTRIES_MAX } from '../../../../protocol/queues/limits.js';
import { DECLARED_STEPS_MAX, StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import { locationOf, NO_RECORD } from '../../../queue/tables/row_table.js';
import { ENTRY_PLACES, type Entry, isTimeout, isUnread, type Signal } from './journal_rows.js';
import { type Journal, type Journals, Phase } from './journals.js';
import { workflowsOf } from './slot.js';
import { isJoined, NO_CHILDREN } from './spawned.js';

/** Where a journal has steps that took effect before a redrive renewed the message's keys. */
const EarlierKeys = { nowhere: 0, in_present_run: 1, in_past_runs: 2 } as const;

/** The cost in steps of reading or copying a row. */
const ROW_COST = 0.1;

/** Replaces a journal by one that has only its signals and timeouts. Calling it twice has the effect of one call. */
export function rewindJournal(group: LeaseGroup, id: number, steps: StepBudget, is_renewed: boolean): void {
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  if (workflows === null || journal === undefined) return;
  const { journals } = workflows;
  const { generation, replay, restart, signal_counts, signal_ids } = journals.sections;
  steps.take(ROW_COST * journal.entries);
  const notes = replay.get(journal);
  // A child without an outcome may yet begin a step with an undo.
  const has_open_children = !is_renewed && !isJoined(workflows.spawned.parents.get(journal.parent) ?? NO_CHILDREN);
  if (
    notes?.earlier_keys === EarlierKeys.in_present_run ||
    has_open_children ||
    workflows.undos.keepsJournal(journal)
  ) {
    // The recorded steps, or those of its children, would run again under other keys. The workflow therefore continues
    // as after a redrive.
    restart.put({ key: restart.keyOf(journal), from_step_hash: 0, is_renewed: 0 });
    journals.save(group, { ...journal, phase: Phase.queued });
    return;
  }
  const signals = signalsForReplay(journals, journal, workflows.wall_ms);
  const counts = signal_counts.get(journal);
  const ids = signal_ids.list(journal);
  const skips_past_runs = notes?.has_lost_signals === 1 || notes?.earlier_keys === EarlierKeys.in_past_runs;
  const start = skips_past_runs ? generation.get(journal) : undefined;
  steps.take(ROW_COST * (signals.length + ids.length));
  workflows.clearJournal(group, id);
  if (signals.length === 0 && counts === undefined && start === undefined) return;
  const successor = journals.get(group, id) ?? journals.create(id);
  journals.entries.rewrite(successor, signals);
  if (counts !== undefined) signal_counts.put({ ...counts, key: signal_counts.keyOf(successor) });
  for (const [place, row] of ids.entries()) signal_ids.put({ ...row, key: signal_ids.keyOf(successor, place) });
  if (notes !== undefined && start !== undefined) {
    generation.put({ ...start, key: generation.keyOf(successor) });
    replay.put({ ...notes, key: replay.keyOf(successor) });
    successor.bytes = start.length;
  }
  journals.save(group, successor);
}

/** Notes what a `continueAsNew` is about to remove. A replay cannot repeat a run whose signals are gone. */
export function noteEndOfRun(journals: Journals, journal: Journal): void {
  const { replay } = journals.sections;
  const notes = replay.get(journal);
  const has_lost_signals = notes?.has_lost_signals === 1 || journals.entries.entriesOf(journal).some(isSignalWait);
  const earlier_keys = notes?.earlier_keys ? EarlierKeys.in_past_runs : EarlierKeys.nowhere;
  if (has_lost_signals || notes !== undefined)
    replay.put({ key: replay.keyOf(journal), has_lost_signals: Number(has_lost_signals), earlier_keys });
}

/** Notes that a redrive has renewed the keys of a message whose journal it keeps. */
export function noteEarlierKeys(group: LeaseGroup, id: number): void {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined) return;
  const { restart } = journals.sections;
  // The next lease finds the unfinished steps, whose first keys may have had effects.
  if (workflowsOf(group)?.undos.has(journal))
    restart.put({
      key: restart.keyOf(journal),
      from_step_hash: restart.get(journal)?.from_step_hash ?? 0,
      is_renewed: 1,
    });
  const start = journals.sections.generation.get(journal);
  if (journal.finished > 0 || journal.parent !== 0) setEarlierKeys(journals, journal, EarlierKeys.in_present_run);
  else if (start !== undefined && locationOf(start) !== null)
    setEarlierKeys(journals, journal, EarlierKeys.in_past_runs);
}

/** Reverses `noteEarlierKeys` for a replay with `new_keys`, after which every step is meant to take effect again. */
export function dropEarlierKeys(group: LeaseGroup, id: number): void {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals !== undefined && journal !== undefined && journals.sections.replay.get(journal) !== undefined)
    setEarlierKeys(journals, journal, EarlierKeys.nowhere);
}

function setEarlierKeys({ sections: { replay } }: Journals, journal: Journal, earlier_keys: number): void {
  const has_lost_signals = replay.get(journal)?.has_lost_signals ?? 0;
  replay.put({ key: replay.keyOf(journal), has_lost_signals, earlier_keys });
}

/** The signals of a journal in their order, none of them read, and a row for each wait that has timed out. */
function signalsForReplay({ entries }: Journals, journal: Journal, wall_ms: number): Signal[] {
  const signals = entries.signalsOf(journal);
  const known = new Set(signals.filter(isTimeout).map(({ name_hash }) => name_hash));
  const timeouts = entries
    .entriesOf(journal)
    .filter((entry) => !known.has(entry.name_hash) && hasTimedOut(entry, signals, wall_ms))
    // Replays with ever new names of waits must not take the places of the entries.
    .slice(0, Math.max(0, ENTRY_PLACES - JOURNAL_ENTRIES_MAX - DECLARED_STEPS_MAX - signals.length))
    .map(timeoutOf);
  return [...signals.map(unread), ...timeouts];
}

function isSignalWait({ kind }: Entry): boolean {
  return kind === StepKind.signal || kind === StepKind.any_signal;
}

/** An open wait for one name counts once its deadline has passed, because signals are late from then on. */
function hasTimedOut(entry: Entry, signals: readonly Signal[], wall_ms: number): boolean {
  if (!entry.is_open) return isSignalWait(entry) && !entry.is_failure && entry.total === 0;
  if (entry.kind !== StepKind.signal || entry.time_ms >= wall_ms) return false;
  return !signals.some((each) => isUnread(each) && each.name_hash === entry.name_hash && each.time_ms <= entry.time_ms);
}

function unread(signal: Signal): Signal {
  return signal.reader_hash === 0 ? signal : { ...signal, reader_hash: 0, is_watched: false, was_read: true };
}

function timeoutOf({ position, name_hash, time_ms }: Entry): Signal {
  const flags = { is_late: true, is_gap: true, is_watched: false, was_read: false };
  return { position, name_hash, time_ms, reader_hash: 0, id_hash: 0, ...flags, ...NO_RECORD };
}

/** Stores signals, and decides whether one is a duplicate, conflicts with an earlier one, is late or finds no room. */

import type { SignalCommand } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { JOURNAL_ENTRIES_MAX, SIGNAL_IDS_KEPT, UNREAD_SIGNALS_MAX } from '../../../../protocol/queues/limits.js';
import { Verdict } from '../../../../protocol/queues/verdicts.js';
import { checkLimit, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { NO_RECORD } from '../../../queue/tables/row_table.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { useWorkflows } from './hooks.js';
import { ENTRY_PLACES, type Entry, isTimeout, isUnread, type Signal } from './journal_rows.js';
import type { Moment } from './journal_writer.js';
import { type Journal, type Journals, Phase } from './journals.js';
import { finishRestart } from './restarts.js';
import { hasOtherValue, signalConflictError, signalFingerprintOf } from './signal_values.js';
import { workflowsOf } from './slot.js';
import { endNewJournal, keepsSignals } from './unhandled.js';
import { hasWatchedCopy, watchSignal } from './watched_signals.js';

/** The result of a signal's command is the number of groups that did not have it, plus this if it is late. */
export const LATE = 2 ** 20;

/** A group that lacks a signal, and has yet to finish its message or may get it again. */
interface Recipient {
  readonly group: LaneGroup;
  readonly signals: readonly Signal[];
  /** Whether the group's wait of the signal's name has ended or passed its deadline, and no later wait takes that name. */
  readonly is_late: boolean;
  readonly is_full: boolean;
}

/** What becomes of a signal. */
export interface SignalPlan {
  readonly recipients: readonly Recipient[];
  readonly is_late: boolean;
}

/** Checks a signal. Throws QueueError. This changes nothing, so the master also calls it before it proposes. */
export function checkSignal(partition: Partition, command: SignalCommand, now: Moment): SignalPlan {
  const recipients: Recipient[] = [];
  /** For each group that has the signal already, whether it was late. */
  const copies: boolean[] = [];
  /** For each group that has another value in its place, whether it has yet to finish the message. */
  const conflicts: boolean[] = [];
  for (const group of partition.shared?.groups ?? []) {
    const is_unfinished = isUnfinished(partition, group, command.id);
    // The replay may be about to clear this journal, and the signal with it.
    if (is_unfinished && group.is_behind) throw new QueueError('unavailable', 'a replay of the group is starting');
    const was_late = findCopy(group, command);
    if (was_late === false && hasFeature(now.level, 'signal_conflicts') && hasOtherValue(group, command))
      conflicts.push(is_unfinished);
    if (was_late !== undefined) copies.push(was_late);
    // A sender that waits for a reader must not wait for a repair.
    else if (is_unfinished || (!command.is_watched && keepsSignals(partition, group, command.id)))
      recipients.push(recipientOf(group, command, now));
    // Below feature level 5, one full group is enough to refuse the signal.
    if (!hasFeature(now.level, 'signal_queues') && recipients.at(-1)?.is_full) refuseAsFull();
  }
  if (partition.groups.size === 0)
    throw new QueueError('message_finished', 'the queue has no group that could store the signal: create one first');
  if (recipients.length + copies.length === 0)
    throw new QueueError('message_finished', 'every group has finished this message, so nothing would read the signal');
  // A repetition gets the first answer, also if a group has been redriven since.
  const is_repeated = command.id_hash !== 0 && copies.length > 0;
  const has_late_group = copies.length > 0 || recipients.some((each) => each.is_late);
  const has_reader = !is_repeated && recipients.some((each) => !each.is_late && !each.is_full);
  const is_late = copies.every(Boolean) && has_late_group && !has_reader;
  // Without an id, the value that a finished group has kept must not keep a new one from a group that still runs.
  if (conflicts.some((is_unfinished) => is_unfinished || !has_reader)) throw signalConflictError(command);
  if (!is_late && copies.length === 0 && recipients.every(({ is_full }) => is_full)) refuseAsFull();
  return { recipients, is_late };
}

/** Stores a signal, and wakes its message. See `LATE` for the result. Throws QueueError. */
export function applySignal(partition: Partition, command: SignalCommand, now: CommandContext): number {
  const { id, name_hash, id_hash } = command;
  for (const group of partition.groups.values()) finishRestart(group, id);
  const { recipients, is_late } = checkSignal(partition, command, now);
  const has_queues = hasFeature(now.level, 'signal_queues');
  const has_reads = hasFeature(now.level, 'signal_reads');
  // A repetition can reach a group that has missed the first request, whose sender may still wait for any reader.
  const may_have_copies = recipients.length < partition.groups.size;
  const is_watched = may_have_copies && hasFeature(now.level, 'watched_copies') && hasWatchedCopy(partition, command);
  const fingerprint = hasFeature(now.level, 'signal_conflicts') ? signalFingerprintOf(command) : 0;
  const marks = { id_hash: has_reads ? id_hash : 0, is_watched, fingerprint };
  for (const { group, signals, is_full, is_late: has_ended_wait } of recipients) {
    const workflows = useWorkflows(partition);
    const { journals } = workflows;
    const earlier = journals.get(group, id);
    const journal = earlier ?? journals.create(id);
    const wait = journals.waitOf(group, id);
    const is_awaited = wait?.kind === StepKind.signal && wait.name_hash === name_hash;
    // Below feature level 5, a wait pauses while the cluster is down, so it can last beyond its deadline.
    const time_ms = !has_queues && is_awaited ? Math.min(now.wall_ms, wait.time_ms) : command.sent_ms || now.wall_ms;
    if (is_full && !(is_late && has_ended_wait)) addGap(journals, journal, signals, name_hash, time_ms);
    else if (!is_late) addRow(journals, journal, { name_hash, time_ms, ...marks }, now.locate(command.record));
    // A late signal is stored only so that the status can show it.
    else if (signals.filter((each) => each.is_late && !isTimeout(each)).length < UNREAD_SIGNALS_MAX)
      addRow(journals, journal, { name_hash, time_ms, is_late }, now.locate(command.record));
    if (id_hash !== 0)
      remember(journals, journal, {
        id_hash,
        fingerprint,
        is_late: Number(is_late),
        is_missed: Number(has_reads && is_full),
      });
    const is_unfinished = isUnfinished(partition, group, id);
    // A message that was both redriven and replayed has ended once, and waits again.
    if (is_unfinished && journal.phase >= Phase.ended) journal.phase = Phase.queued;
    journals.save(group, journal);
    if (!is_unfinished && earlier === undefined) endNewJournal(partition, group, id);
    if (!is_unfinished) workflows.countHistory(id);
    // The handler's code may have changed, and may no longer contain its wait.
    if ((has_queues && !is_late) || is_awaited) workflows.wake(group, id);
  }
  if (command.is_watched && !is_late) {
    // Without an id, another group's signal of this name is an earlier value.
    const is_new_value = id_hash === 0 && recipients.length > 0;
    const groups = is_new_value ? recipients.map(({ group }) => group) : partition.groups.values();
    for (const group of groups) watchSignal(group, command);
  }
  return recipients.length + (is_late ? LATE : 0);
}

/** Whether a signal would end the wait of a suspended message in some group. */
export function endsWait({ groups }: Partition, { id, name_hash }: SignalCommand): boolean {
  return [...groups.values()].some((group) => group.unsettled.get(id)?.is_suspended && awaits(group, id, name_hash));
}

/** Whether the signal that a group has in place of this one was late or missed. Undefined if it has none. */
function findCopy(group: LeaseGroup, { id, name_hash, id_hash }: SignalCommand): boolean | undefined {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined) return undefined;
  if (id_hash !== 0) {
    const [row] = journals.sections.signal_ids.list(journal, id_hash);
    return row && row.is_late === 1;
  }
  const entry = journals.find(journal, name_hash);
  if (entry?.kind === StepKind.signal && entry.total > 0) return false;
  const signals = journals.entries.signalsOf(journal, name_hash).filter((each) => !isTimeout(each));
  // A late value does not keep the first one out that a later wait can read.
  const first = signals.find(({ is_late }) => !is_late) ?? (awaitsAny(group, id, name_hash) ? undefined : signals[0]);
  return first && (first.is_late || first.is_gap);
}

function recipientOf(group: LaneGroup, command: SignalCommand, { wall_ms, level }: Moment): Recipient {
  const { id, name_hash, sent_ms, first_verdict } = command;
  const was_late = first_verdict === Verdict.late;
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined) return { group, signals: [], is_late: was_late, is_full: false };
  const [signals, entry] = [journals.entries.signalsOf(journal), journals.find(journal, name_hash)];
  const has_queues = hasFeature(level, 'signal_queues');
  const has_ended = entry?.kind === StepKind.signal && (!entry.is_open || entry.time_ms < (sent_ms || wall_ms));
  const is_late =
    first_verdict === Verdict.none ? has_queues && has_ended && !awaitsAny(group, id, name_hash) : was_late;
  const unread = signals.filter(isUnread);
  // The first signal that ends a wait always fits, or unwanted signals could keep the workflow from ever continuing.
  const is_needed =
    (has_queues || group.unsettled.get(id)?.is_suspended === true) &&
    awaits(group, id, name_hash) &&
    !unread.some((each) => each.name_hash === name_hash);
  const is_full = !is_needed && unread.filter((each) => !each.is_gap && !each.was_read).length >= UNREAD_SIGNALS_MAX;
  return { group, signals, is_late, is_full: is_full || !hasPlace(journals, journal) };
}

/** Whether the last wait of a journal is still open, and would read a signal. */
function awaits(group: LeaseGroup, id: number, name_hash: number): boolean {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  const wait = openWaitOf(group, id);
  if (journal === undefined || wait === undefined) return false;
  if (wait.kind === StepKind.any_signal) return Boolean(journals?.sections.awaited.list(journal, name_hash).length);
  return wait.kind === StepKind.signal && wait.name_hash === name_hash;
}

/** Like `awaits`, for a wait for any signal. */
function awaitsAny(group: LeaseGroup, id: number, name_hash: number): boolean {
  return awaits(group, id, name_hash) && openWaitOf(group, id)?.kind === StepKind.any_signal;
}

function openWaitOf(group: LeaseGroup, id: number): Entry | undefined {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  const wait = journal && journals?.entries.entryAt(journal, journal.wait);
  return wait?.is_open ? wait : undefined;
}

function refuseAsFull(): void {
  checkLimit(UNREAD_SIGNALS_MAX + 1, UNREAD_SIGNALS_MAX, 'a message', 'unread signals', 'wait until it has read some');
}

/** Whether a further signal leaves a place for each entry that the journal may still get. Only redrives can use them up. */
function hasPlace({ entries }: Journals, journal: Journal): boolean {
  return entries.nextKey(journal) + JOURNAL_ENTRIES_MAX - journal.entries < entries.keyOf(journal, ENTRY_PLACES);
}

function addRow(
  journals: Journals,
  journal: Journal,
  fields: Pick<Signal, 'name_hash' | 'time_ms'> &
    Partial<Pick<Signal, 'is_late' | 'is_gap' | 'id_hash' | 'is_watched' | 'fingerprint'>>,
  record: RecordLocation,
): void {
  if (!hasPlace(journals, journal)) return;
  const position = journals.entries.nextKey(journal);
  const defaults = { reader_hash: 0, is_late: false, is_gap: false, id_hash: 0, is_watched: false, was_read: false };
  journals.entries.putSignal({ position, ...defaults, ...fields, ...record });
}

/** Notes that a group has missed a signal. The gaps of too many names become one gap, which stops waits of any name. */
function addGap(
  journals: Journals,
  journal: Journal,
  signals: readonly Signal[],
  missed_hash: number,
  time_ms: number,
): void {
  const { signal_counts } = journals.sections;
  const { missed = 0, ids = 0 } = signal_counts.get(journal) ?? {};
  signal_counts.put({ key: signal_counts.keyOf(journal), missed: missed + 1, ids });
  const unread = signals.filter(isUnread);
  const endsInGap = (name_hash: number): boolean =>
    unread.findLast((each) => each.name_hash === name_hash)?.is_gap === true;
  const name_hash = unread.filter(({ is_gap }) => is_gap).length < UNREAD_SIGNALS_MAX ? missed_hash : 0;
  if (!endsInGap(missed_hash) && !endsInGap(name_hash))
    addRow(journals, journal, { name_hash, time_ms, is_gap: true }, NO_RECORD);
}

/** Stores the id of a signal in place of the oldest one. */
function remember(
  { sections }: Journals,
  journal: Journal,
  row: Record<'id_hash' | 'fingerprint' | 'is_late' | 'is_missed', number>,
): void {
  const { signal_counts, signal_ids } = sections;
  const { missed = 0, ids = 0 } = signal_counts.get(journal) ?? {};
  const key = signal_ids.keyOf(journal, ids % SIGNAL_IDS_KEPT);
  signal_ids.put({ key, ...row });
  signal_counts.put({ key: signal_counts.keyOf(journal), missed, ids: ids + 1 });
}

/** Applies the aborts and signals of an outbox, in the command that advances the number of their source. */

import { assert } from '../../../../errors.js';
import type {
  AbortCommand,
  ControlOutcome,
  ControlsCommand,
  ForgetSourceCommand,
  SignalCommand,
  TargetedControl,
} from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { Verdict } from '../../../../protocol/queues/verdicts.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { applyAbort } from '../../aborts/state/abort.js';
import { dedupIdsOf } from '../../dedup/state/dedup_ids.js';
import { replacedError } from '../../dedup/state/replacements.js';
import { type GroupStatus, statusesOf } from '../../results/state/status.js';
import { applySignal, checkSignal, LATE } from '../../workflows/state/signals.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { durableSourcesOf } from './feature.js';
import type { RowOutcome } from './recent_verdicts.js';

/** The outcomes that show that a group has delivered a message, or no longer knows whether it has. */
const DELIVERED_OUTCOMES: readonly (string | undefined)[] = [
  'acknowledged',
  'dead_lettered',
  'purged',
  'expired',
  'unknown',
];

/** The outcome of a command of controls. */
export interface ControlsResult {
  /** The source's number before the command. The controls up to it were repetitions. */
  readonly repeated_through: number;
  /** The outcomes of the other controls whose targets are in this partition. */
  readonly outcomes: readonly ControlOutcome[];
}

/** Applies the controls that are new to a partition. Throws QueueError if it changes nothing. */
export function applyControls(partition: Partition, command: ControlsCommand, now: CommandContext): ControlsResult {
  const { source } = command;
  assert(source !== undefined, 'a command of controls has a source');
  const { queue } = partition;
  const durable_sources = durableSourcesOf(partition);
  const repeated_through = durable_sources.admit(source, queue.name);
  const controls = command.controls.filter(({ sequence }) => sequence > repeated_through);
  for (const { signal } of controls) if (signal !== undefined) checkNotReplaying(partition, signal.id);
  const outcomes = controls.map((control) => applyControl(partition, control, now));
  const by_sequence = new Map<number, RowOutcome>(outcomes.map((each) => [each.sequence, each]));
  durable_sources.verdicts.add(source.id, by_sequence, Math.max(repeated_through, source.last_sequence));
  durable_sources.advance(source);
  return { repeated_through, outcomes };
}

/** Whether a command would abort or signal a message, and not only advance its source. */
export function hasActions({ controls }: ControlsCommand): boolean {
  return controls.some(({ abort, signal }) => abort !== undefined || signal !== undefined);
}

/** A signal has to wait for a replay, and its number must wait with it. */
function checkNotReplaying(partition: Partition, id: number): void {
  if (partition.shared?.groups.some((group) => group.is_behind && isUnfinished(partition, group, id)))
    throw new QueueError('unavailable', 'a replay of the group is starting');
}

function applyControl(partition: Partition, control: TargetedControl, now: CommandContext): ControlOutcome {
  const { sequence, message_id, group_id, abort, signal } = control;
  const outcome = (verdict: number, detail = ''): ControlOutcome => ({
    sequence,
    verdict,
    message_id,
    detail,
    outbox_id: '',
  });
  if (abort === undefined && signal === undefined) return outcome(control.verdict, control.detail);
  const statuses = statusesOf(partition, message_id, now);
  // The master has found the target, so it has just ended and left the history.
  if (statuses.length === 0) return outcome(abort === undefined ? Verdict.message_finished : Verdict.too_late);
  const replacement_id = dedupIdsOf(partition)?.runningReplacementOf(message_id) ?? 0;
  if (replacement_id !== 0) return outcome(Verdict.refused, replacedError(partition, replacement_id).message);
  try {
    if (signal !== undefined) return outcome(signalAsOfRow(partition, signal, now));
    assert(abort !== undefined, 'a control is an abort or a signal');
    return outcome(abortOnce(partition, group_id, abort, statuses, now));
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    if (error.reason === 'message_finished') return outcome(Verdict.message_finished);
    return outcome(error.reason === 'signal_conflict' ? Verdict.signal_conflict : Verdict.refused, error.message);
  }
}

/** Aborts a message, and returns the verdict. An earlier abort of the message counts as this one. */
function abortOnce(
  partition: Partition,
  group_id: number,
  abort: AbortCommand,
  statuses: readonly GroupStatus[],
  now: CommandContext,
): number {
  const { id, never_began } = abort;
  const selected = statuses.filter(({ group }) => group_id === 0 || group?.entry.group_id === group_id);
  const has_begun = (partition.mayHaveRun(id) && !never_began) || selected.some(wasDelivered);
  const is_first = applyAbort(partition, group_id, abort, now) > 0;
  const was_aborted = selected.some(({ status }) => status.outcome === 'aborted' || status.abort_requested);
  if (!is_first && !was_aborted) return Verdict.too_late;
  return has_begun ? Verdict.aborted : Verdict.aborted_unstarted;
}

function wasDelivered({ group, status }: GroupStatus): boolean {
  const { id, attempts, position } = status.ref;
  if (attempts > 0 || status.failures.length > 0 || DELIVERED_OUTCOMES.includes(status.outcome)) return true;
  // A redrive, a replay, a release and a wait set the attempts back.
  if (group instanceof LaneGroup && (group.isRedriven(position) || group.outcomes.summary(id))) return true;
  return group !== undefined && (group.unsettled.has(id) || group.progressOf(id)?.has_begun === true);
}

/** Stores a signal as if it had come at the time of its row, and returns the verdict. */
function signalAsOfRow(partition: Partition, command: SignalCommand, now: CommandContext): number {
  const signal = { ...command, sent_ms: Math.min(command.sent_ms, now.wall_ms) };
  if (signal.first_verdict !== Verdict.timely)
    return applySignal(partition, signal, now) >= LATE ? Verdict.late : Verdict.timely;
  const isLate = (): boolean => checkSignal(partition, { ...signal, first_verdict: Verdict.none }, now).is_late;
  // The restore may have taken back a change that had extended the wait.
  if (isLate()) signal.sent_ms = Math.min(signal.sent_ms, ...openDeadlinesOf(partition, signal));
  // A wait that has ended may be that of an earlier round of a loop, so the signal is kept for a later one.
  const has_wait_ended = isLate();
  applySignal(partition, signal, now);
  return has_wait_ended ? Verdict.late : Verdict.timely;
}

/** The deadline of the open wait for a signal, in each group that has one. */
function openDeadlinesOf({ groups }: Partition, { id, name_hash }: SignalCommand): number[] {
  return [...groups.values()].flatMap((group) => {
    const journals = workflowsOf(group)?.journals;
    const entry = journals?.find(journals.get(group, id), name_hash);
    return entry?.kind === StepKind.signal && entry.is_open ? entry.time_ms : [];
  });
}

/** The commands of this feature. */
export const OUTBOX_COMMANDS = {
  controls: (command, { partition, now }) => applyControls(partition, command, now),
  delete_source: (id, { partition }) => Number(durableSourcesOf(partition).delete(id)),
  forget_source: recorded<ForgetSourceCommand>(({ id }, { partition }) =>
    Number(durableSourcesOf(partition).delete(id)),
  ),
} satisfies CommandTable;

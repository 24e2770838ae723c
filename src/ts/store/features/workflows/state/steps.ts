/** Records the values and the failures of steps, and the parts of spawns. A command that is refused changes nothing. */
import type { FailStepCommand, ForwardedMessage, StepCommand } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { CHILDREN_MAX } from '../../../../protocol/queues/limits.js';
import { LimitError } from '../../../../protocol/queues/send_limits.js';
import { AfterFailure, checkLimit, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { NO_RECORD } from '../../../queue/tables/row_table.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import { stopCatching } from './abort_requests.js';
import { noteSpawnWithoutCounts } from './indexed_runs.js';
import { type Entry, inFinishedOrder } from './journal_rows.js';
import {
  type Admitted,
  type Answered,
  checkKind,
  checkRoom,
  findLeased,
  JournalWriter,
  leaseLost,
  type Moment,
  repeated,
  type StepResult,
} from './journal_writer.js';
import { workflowsOf } from './slot.js';
import { addChildren, nextChildIndex } from './spawns.js';

/** The record of an undo has only a name. One up to this size is admitted beyond the limits of its journal. */
const UNDO_BYTES_MAX = 1_024;

/** A command that has passed its checks and will change something. */
interface AdmittedStep extends Admitted {
  /** The open entry that the command continues. */
  readonly earlier: Entry | undefined;
  /** Set if the command belongs to an undo, which must not fail for lack of room. */
  readonly is_undo: boolean;
}

/**
 * Checks a step, a spawn or an invoke, and answers it if it is a repetition. `sends` are the children that no earlier
 * command has stored. Throws QueueError. This changes nothing, so the master also calls it before it proposes.
 */
export function checkStep(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  { level }: Moment,
): (AdmittedStep & { readonly sends: ForwardedMessage[] }) | Answered {
  const { kind, name_hash, record, first_index } = command;
  const leased = findLeased(group, command);
  if (leased === undefined) throw leaseLost();
  const { delivery, journal } = leased;
  const earlier = workflowsOf(group)?.journals.find(journal, name_hash);
  if (earlier !== undefined) {
    checkKind(earlier, kind);
    if (!earlier.is_open || kind === StepKind.invoke) return repeated(group, journal, [earlier]);
  }
  const undos = workflowsOf(group)?.undos;
  const is_undo = undos?.checkUndo(journal, command.undone_hash) === true && record.length <= UNDO_BYTES_MAX;
  if (!is_undo) checkRoom(journal, earlier, record.length, level);
  if (kind === StepKind.run) return { delivery, journal, earlier, is_undo, sends: [] };
  const stored = earlier?.total ?? 0;
  checkArgument(
    first_index <= stored,
    `first_index must not exceed the ${stored} messages of this spawn so far`,
    'first_index',
  );
  const sends = command.sends.slice(stored - first_index);
  if (earlier !== undefined && sends.length === 0 && !command.done) return repeated(group, journal, [earlier]);
  checkArgument(!undos?.isUndoing(journal), 'a workflow cannot spawn children while it undoes its steps');
  const workflows = workflowsOf(group);
  const next_index = journal && workflows ? nextChildIndex(workflows, journal) : 0;
  checkLimit(next_index + sends.length, CHILDREN_MAX, 'a message', 'children', 'divide them among several parents');
  if (sends.length > 0 && !waitingSendsOf(partition).hasRoom(sends)) {
    const problem = `too many messages wait for room in queue "${sends[0]?.queue}"`;
    throw new LimitError('queue_full', 'waiting_sends', problem, 'repeat this part of the spawn later');
  }
  return { delivery, journal, earlier, is_undo, sends };
}

/** Records a step, a part of a spawn or the start of an invoke. Throws QueueError. */
export function applyStep(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  now: CommandContext,
): StepResult {
  const step = checkStep(partition, group, command, now);
  if ('result' in step) return step.result;
  const { earlier, sends } = step;
  const { kind, name_hash, timeout_ms, outer_hash, start_rank } = command;
  const writer = new JournalWriter(partition, group, step, command);
  const stored = kind === StepKind.run ? 0 : (earlier?.total ?? 0);
  if (sends.length > 0) addChildren(partition, writer, group, { ...command, sends }, stored, now);
  if (sends.length > 0 && command.lacks_counts)
    noteSpawnWithoutCounts(partition, writer.workflows.journals, writer.journal);
  const is_open = kind === StepKind.invoke || (kind === StepKind.spawn && !command.done);
  const deadline_ms = earlier?.time_ms ?? (timeout_ms < 0 ? Number.POSITIVE_INFINITY : now.wall_ms + timeout_ms);
  const time_ms = is_open ? deadline_ms : now.wall_ms;
  const content = { kind, name_hash, is_open, time_ms, total: stored + sends.length, outer_hash, start_rank };
  const entry = writer.put(content, now.locate(command.record), earlier);
  if (kind === StepKind.run) writer.workflows.undos.succeeded(group, writer.journal, name_hash, command.undone_hash);
  writer.resetAttempts();
  return writer.save([entry]);
}

/** Like `checkStep`, for a failure. */
export function checkFailure(group: LeaseGroup, command: FailStepCommand, { level }: Moment): AdmittedStep | Answered {
  const leased = findLeased(group, command);
  if (leased === undefined) throw leaseLost();
  const { delivery, journal } = leased;
  const undos = workflowsOf(group)?.undos;
  if (command.after === AfterFailure.refused) {
    const is_open = journal !== undefined && undos?.openFinal(journal, command.name_hash) !== undefined;
    return is_open ? { delivery, journal, earlier: undefined, is_undo: true } : repeated(group, journal, []);
  }
  if (command.after === AfterFailure.end)
    return { delivery, journal, earlier: undefined, is_undo: undos?.isUndoing(journal) === true };
  const earlier = workflowsOf(group)?.journals.find(journal, command.name_hash);
  if (earlier?.is_open === false) return repeated(group, journal, [earlier]);
  if (earlier !== undefined && command.after === AfterFailure.retry) {
    checkKind(earlier, StepKind.run);
    if (earlier.total >= command.attempt) return repeated(group, journal, []);
  }
  const is_undo = undos?.checkUndo(journal, command.undone_hash) === true;
  if (is_undo) checkArgument(command.after === AfterFailure.retry, 'a workflow cannot skip an undo that has failed');
  else checkRoom(journal, earlier, command.record.length, level);
  return { delivery, journal, earlier, is_undo };
}

/** Records a final failure or a failed attempt of a step, or the step that has ended the handler. Throws QueueError. */
export function applyFailure(
  partition: Partition,
  group: LeaseGroup,
  command: FailStepCommand,
  now: CommandContext,
): StepResult {
  const step = checkFailure(group, command, now);
  if ('result' in step) return step.result;
  const { earlier } = step;
  const { id, lease, name_hash, after, outer_hash } = command;
  const writer = new JournalWriter(partition, group, step, command);
  const { journal, workflows } = writer;
  const record = now.locate(command.record);
  // In a workflow with undos, only the last undo ends an abort.
  const has_undos = workflows.undos.has(journal);
  const is_abort = command.is_abort && !has_undos;
  if (after === AfterFailure.refused) {
    workflows.undos.refuseFinal(group, journal, name_hash);
    return writer.save();
  }
  if (after === AfterFailure.end) {
    const { failed_step, exhausted } = workflows.journals.sections;
    if (command.is_exhausted) exhausted.put({ key: exhausted.keyOf(journal), lease });
    if (name_hash !== 0 || !command.is_exhausted)
      failed_step.put({ key: failed_step.keyOf(journal), ...(name_hash === 0 ? NO_RECORD : record) });
    const result = writer.save();
    if (is_abort || (!has_undos && workflows.aborts.isCleanedUp(group, journal, name_hash))) stopCatching(group, id);
    return result;
  }
  if (after === AfterFailure.retry) {
    const time_ms = now.wall_ms + command.delay_ms;
    const { attempt: total, start_rank } = command;
    writer.put({ kind: StepKind.run, name_hash, is_open: true, time_ms, total, start_rank }, record, earlier);
    return writer.save();
  }
  const [kind, total] = [earlier?.kind ?? command.kind, earlier?.total ?? 0];
  const content = { kind, name_hash, is_open: false, time_ms: now.wall_ms, total, is_failure: true, outer_hash };
  const entry = writer.put(content, record, earlier);
  if (is_abort) workflows.aborts.caught(journal, name_hash);
  writer.resetAttempts();
  return writer.save([command.before_hash === 0 ? entry : moveBefore(writer, entry, command.before_hash)]);
}

/** Moves the last finished entry before that of a name, because the handler has seen them in this order. */
function moveBefore({ workflows: { journals }, journal }: JournalWriter, last: Entry, name_hash: number): Entry {
  const entries = journals.entries.entriesOf(journal);
  const order = inFinishedOrder(entries).slice(0, -1);
  const index = order.findIndex((each) => each.name_hash === name_hash);
  if (index < 0) return last;
  const put = (entry: Entry, rank: number): void => {
    const start_rank = entry.start_rank + Number(entry.start_rank > index + 1);
    if (rank !== entry.rank || start_rank !== entry.start_rank)
      journals.entries.putEntry({ ...entry, rank, start_rank });
  };
  for (const [at, entry] of order.toSpliced(index, 0, last).entries()) put(entry, at + 1);
  for (const entry of entries) if (entry.is_open) put(entry, 0);
  return { ...last, rank: index + 1 };
}

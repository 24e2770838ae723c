/**
 * Suspends a message for a wait and for its pending backoffs and invokes, or records the ends of those that are over.
 * Only the worker's command finishes an entry, so a handler learns all entries in the order of the journal.
 */

import type { ChildCounts, StepCommand } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { checkLimit, MISSED_SIGNAL, StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { interrupt } from '../../../queue/settle.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { Delivery } from '../../../queue/tables/delivery.js';
import { SUSPENDED } from '../../../queue/tables/lease_numbers.js';
import { isAbortPending } from './abort_requests.js';
import { hasRedrivenChildren, isInvokeRedriven } from './join_repairs.js';
import { type Entry, inFinishedOrder, isTimeout, isUnread, type Signal } from './journal_rows.js';
import {
  type Admitted,
  type Answered,
  bytesMaxAt,
  checkKind,
  checkRoom,
  findLeased,
  JournalWriter,
  leaseLost,
  type Moment,
  MUST_UNDO,
  repeated,
  type StepResult,
} from './journal_writer.js';
import type { Journal } from './journals.js';
import { workflowsOf } from './slot.js';
import { isJoined, NO_CHILDREN } from './spawned.js';
import { divideFailures } from './spawns.js';

/** Below feature level 5, the backoff of a wait without a deadline: 100 years. */
const LONGEST_WAIT_MS = 100 * 365 * 24 * 3_600_000;
const NEVER = Number.POSITIVE_INFINITY;

/** The state of a wait or an invoke. */
interface Progress {
  /** Undefined for a wait that the journal lacks. */
  readonly entry: Entry | undefined;
  readonly deadline_ms: number;
  /** When it was over, which may be in the future. */
  readonly end_ms: number;
  readonly counts: ChildCounts;
  /** The signal that ends it. */
  readonly signal?: Signal | undefined;
  /** The size of that signal's record, or of the outcome of an invoke's child. */
  readonly source_bytes: number;
}

/** A command that has passed its checks. */
interface AdmittedWait extends Admitted {
  readonly wait: Progress | undefined;
  readonly pending: readonly Entry[];
  /** The indexes of the pending backoffs that are over. */
  readonly due: readonly number[];
  /** What the command finishes, in this order. */
  readonly ended: readonly Progress[];
}

/**
 * Checks a wait, and answers it if it is a repetition. Throws QueueError. This changes nothing, so the master also calls it
 * before it proposes.
 */
export function checkWait(group: LeaseGroup, command: StepCommand, now: Moment): AdmittedWait | Answered {
  const { id, kind, name_hash, record } = command;
  const leased = findLeased(group, command);
  if (leased === undefined) {
    if (group.leases.endingOf(command.lease) === SUSPENDED) return { result: null };
    throw leaseLost();
  }
  const { delivery, journal } = leased;
  const earlier = name_hash === 0 ? undefined : workflowsOf(group)?.journals.find(journal, name_hash);
  if (earlier !== undefined && isAtGap(earlier)) throw new QueueError('workflow_limit', MISSED_SIGNAL);
  if (earlier !== undefined) checkKind(earlier, kind);
  if (earlier !== undefined && command.start_only) return repeated(group, journal, []);
  const pending = pendingOf(group, journal, command);
  // A late copy must finish nothing more, because its worker would not learn of that.
  const finished = inFinishedOrder(earlier === undefined ? pending : [earlier, ...pending]);
  if (finished.length > 0) return repeated(group, journal, finished);
  const undos = workflowsOf(group)?.undos;
  if (undos?.mustUndo(journal)) {
    const is_backoff = name_hash === 0 && pending.every((each) => each.kind === StepKind.run);
    if (!is_backoff || !undos.isUndoing(journal)) return MUST_UNDO;
  } else if (workflowsOf(group)?.aborts.isPending(group, id) && !command.catches_abort) {
    const problem = 'the workflow has been aborted, and must run its clean-up';
    throw new QueueError('invalid_argument', `${problem}: use a worker that catches aborts`, false, 'on_abort');
  }
  const wait = name_hash === 0 ? undefined : progressOfWait(group, journal, command, earlier, now);
  if (wait !== undefined) {
    const own_bytes = wait.signal && !hasFeature(now.level, 'workflow_control') ? 0 : record.length;
    checkRoom(journal, earlier, own_bytes + wait.source_bytes, now.level);
  }
  const due = [...pending.keys()].filter((at) => isDue(pending[at], command.pending[at]?.attempt ?? 0, now));
  // The worker starts an action when a backoff is due, and a late copy of the command could then overtake its record.
  if (due.length > 0 || command.start_only) return { delivery, journal, wait, pending, due, ended: [] };
  const all = [...(wait ? [wait] : []), ...progressOfInvokes(group, journal, pending, now)];
  const over = all.filter(({ end_ms }) => end_ms <= now.wall_ms).sort((one, other) => one.end_ms - other.end_ms);
  // A failure is answered with an error, which cannot carry other entries.
  if (wait?.signal?.is_gap) return { delivery, journal, wait, pending, due, ended: [wait] };
  const used_bytes = (journal?.bytes ?? 0) + (earlier === undefined ? record.length : 0);
  const ended = hasFeature(now.level, 'workflow_control') ? fitting(over, used_bytes, now.level) : over;
  return { delivery, journal, wait, pending, due, ended };
}

/** Records the ends of a wait and of invokes, or suspends the message. Throws QueueError. */
export function applyWait(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  now: CommandContext,
): StepResult {
  const admitted = checkWait(group, command, now);
  if ('result' in admitted) return admitted.result;
  const { delivery, wait, pending, due, ended } = admitted;
  const writer = new JournalWriter(partition, group, admitted, command);
  const { workflows, journal } = writer;
  if (workflows.aborts.isPendingIn(journal) && !defersAbort(group, admitted)) return writer.save();
  const open = wait && !ended.includes(wait) ? keepOpen(writer, command, wait, now) : undefined;
  if (command.start_only) return writer.save();
  if (ended.length > 0 || (wait !== undefined && wait.entry === undefined)) writer.resetAttempts();
  if (ended.length > 0 || due.length > 0) {
    const entries = ended.map((each) => finish(writer, command, each, each === wait, now));
    const result = writer.save(entries, due);
    if (wait?.signal?.is_gap && ended.includes(wait)) throw new QueueError('workflow_limit', MISSED_SIGNAL);
    return result;
  }
  markPending(writer, pending, open);
  const [first] = pending.toSorted((one, other) => one.time_ms - other.time_ms || 0);
  const named = open ?? first;
  if (named !== undefined) writer.setWait(named);
  writer.save();
  const deadline_ms = Math.min(open?.time_ms ?? NEVER, first?.time_ms ?? NEVER);
  interrupt(group, delivery, SUSPENDED, () => suspendUntil(group, delivery, deadline_ms, now));
  return null;
}

/** Selects the entries that `rescheduleWait` may move. */
export interface WaitSelection {
  /** Unless 0, only the entry of this name. */
  readonly name_hash?: number;
  /** Unless -1, only an entry of this generation. */
  readonly generation?: number;
  /** Leaves out the waits for signals and for children. */
  readonly spares_events?: boolean;
  /** Leaves out all but the backoffs of steps. */
  readonly only_retries?: boolean;
}

/**
 * Gives a suspended message another deadline: for its backoffs, or else for the entry that is due first. Returns false if
 * the selection leaves nothing to move.
 */
export function rescheduleWait(
  group: LeaseGroup,
  delivery: Delivery,
  due_ms: number,
  now: CommandContext,
  { name_hash = 0, generation = -1, spares_events = false, only_retries = false }: WaitSelection,
): boolean {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, delivery.id);
  const present = (journal && journals?.sections.generation.get(journal)?.generation) ?? 0;
  if (generation >= 0 && generation !== present) return false;
  const waits = journals?.waitsOf(group, delivery.id) ?? [];
  const selected = waits.filter(({ kind, name_hash: own }) =>
    name_hash === 0 ? !spares_events || kind === StepKind.run || kind === StepKind.sleep : own === name_hash,
  );
  const backoffs = selected.filter(({ kind }) => kind === StepKind.run);
  const earliest_ms = Math.min(...selected.map(({ time_ms }) => time_ms));
  const first = selected.filter(({ time_ms }) => time_ms === earliest_ms).slice(0, 1);
  const moved = new Set(backoffs.length > 0 || only_retries ? backoffs : first);
  if (moved.size === 0) return false;
  const time_ms = Math.max(due_ms, now.wall_ms);
  for (const entry of moved) journals?.entries.putEntry({ ...entry, time_ms });
  const deadline_ms = Math.min(...waits.map((each) => (moved.has(each) ? time_ms : each.time_ms)));
  if (deadline_ms <= now.wall_ms) workflowsOf(group)?.wake(group, delivery.id);
  else suspendUntil(group, delivery, deadline_ms, now);
  return true;
}

/**
 * Whether a worker asks only for backoffs although its delivery has told it of the abort. It does so for the steps that an
 * abort must not fail. A worker with an earlier lease may not know of the abort yet.
 */
function defersAbort(group: LeaseGroup, { delivery, journal, wait, pending }: AdmittedWait): boolean {
  // `checkWait` has admitted only the backoffs of undos.
  if (workflowsOf(group)?.undos.isUndoing(journal)) return true;
  return (
    wait === undefined && pending.every(({ kind }) => kind === StepKind.run) && !isAbortPending(group, delivery.id)
  );
}

/** Below feature level 5, a wait is a backoff on the monotonic clock, which stops while the cluster is down. */
function suspendUntil({ unsettled }: LeaseGroup, delivery: Delivery, deadline_ms: number, now: CommandContext): void {
  if (hasFeature(now.level, 'wall_clock_waits')) unsettled.suspendUntil(delivery, deadline_ms);
  else unsettled.suspend(delivery, now.clock_ms + Math.min(deadline_ms - now.wall_ms, LONGEST_WAIT_MS));
}

function isAtGap({ is_failure, kind, total }: Entry): boolean {
  return is_failure && total > 0 && (kind === StepKind.signal || kind === StepKind.any_signal);
}

/** The entries of the backoffs and invokes that a command names. Throws QueueError. */
function pendingOf(group: LeaseGroup, journal: Journal | undefined, { pending }: StepCommand): Entry[] {
  if (pending.length === 0) return [];
  const entries = (journal && workflowsOf(group)?.journals.entries.entriesOf(journal)) ?? [];
  const by_name = new Map(entries.map((each) => [each.name_hash, each]));
  return pending.map(({ name_hash }, at) => {
    const entry = by_name.get(name_hash);
    const is_valid = entry?.kind === StepKind.run || entry?.kind === StepKind.invoke;
    checkArgument(
      is_valid,
      `pending[${at}] must name an invoke or a step with a failed attempt`,
      `pending[${at}].name`,
    );
    return entry;
  });
}

/** A command that names an earlier attempt is a late copy, and must not suspend the message under a running action. */
function isDue(entry: Entry | undefined, attempt: number, { wall_ms }: Moment): boolean {
  return entry?.kind === StepKind.run && (entry.time_ms <= wall_ms || (attempt > 0 && attempt !== entry.total));
}

function progressOfWait(
  group: LeaseGroup,
  journal: Journal | undefined,
  command: StepCommand,
  entry: Entry | undefined,
  { wall_ms }: Moment,
): Progress {
  const { kind, timeout_ms, until_ms } = command;
  const deadline_ms = entry?.time_ms ?? (until_ms || (timeout_ms < 0 ? NEVER : wall_ms + timeout_ms));
  if (kind === StepKind.join) {
    const { counts, ended_ms } = childrenOfJoin(group, journal, command);
    const workflows = workflowsOf(group);
    const may_recover =
      counts.failed > 0 &&
      mustSucceed(command, entry) &&
      workflows &&
      journal &&
      hasRedrivenChildren(workflows, journal);
    const end_ms = isJoined(counts) && !may_recover ? Math.min(ended_ms, wall_ms, deadline_ms) : deadline_ms;
    return { entry, deadline_ms, end_ms, counts, source_bytes: 0 };
  }
  const signals = (kind !== StepKind.sleep && journal && workflowsOf(group)?.journals.entries.signalsOf(journal)) || [];
  // After a replay, the wait would otherwise take a signal that has come too late for it.
  if (signals.some((each) => isTimeout(each) && each.name_hash === command.name_hash))
    return { entry, deadline_ms, end_ms: Math.min(deadline_ms, wall_ms), counts: NO_CHILDREN, source_bytes: 0 };
  const is_any = kind === StepKind.any_signal;
  const names = is_any ? command.awaited_hashes : [command.name_hash];
  // A wait for any signal also takes one that came after its deadline, so that a loop never acts on a stale timeout.
  const through_ms = is_any ? NEVER : (entry?.time_ms ?? NEVER);
  // A gap without a name may hide any signal, so it also stops the waits after the first one.
  const signal = signals.find(
    (each) =>
      each.time_ms <= through_ms && (each.name_hash === 0 || (isUnread(each) && names.includes(each.name_hash))),
  );
  if (signal === undefined) return { entry, deadline_ms, end_ms: deadline_ms, counts: NO_CHILDREN, source_bytes: 0 };
  const end_ms = Math.min(signal.time_ms, wall_ms);
  const counts = { ...NO_CHILDREN, total: 1 };
  return { entry, deadline_ms, end_ms, counts, signal, source_bytes: signal.length };
}

/** The children for which a join waits, and when the last of them has ended, if that is known. Throws QueueError. */
function childrenOfJoin(
  group: LeaseGroup,
  journal: Journal | undefined,
  { awaited_hashes: [spawn_hash] }: StepCommand,
): { counts: ChildCounts; ended_ms: number } {
  const workflows = workflowsOf(group);
  const all = { counts: workflows?.spawned.parents.get(journal?.parent ?? 0) ?? NO_CHILDREN, ended_ms: NEVER };
  if (spawn_hash === undefined) return all;
  const entry = workflows?.journals.find(journal, spawn_hash);
  checkArgument(entry?.kind === StepKind.spawn && !entry.is_open, 'spawn must name a finished spawn', 'spawn');
  if (entry.total === 0) return { counts: NO_CHILDREN, ended_ms: entry.time_ms };
  const [spawn] = (journal && workflows?.journals.sections.spawns.list(journal, spawn_hash)) ?? [];
  // A spawn from below feature level 5 has no counts of its own.
  if (spawn === undefined) return all;
  const { acknowledged, failed, ended_ms } = spawn;
  return { counts: { total: entry.total, acknowledged, failed }, ended_ms };
}

function progressOfInvokes(
  group: LeaseGroup,
  journal: Journal | undefined,
  pending: readonly Entry[],
  { wall_ms }: Moment,
): Progress[] {
  const journals = workflowsOf(group)?.journals;
  const invokes = pending.filter(({ kind }) => kind === StepKind.invoke);
  if (invokes.length === 0 || journal === undefined || journals === undefined) return [];
  const { sections } = journals;
  const spawns = new Map(sections.spawns.list(journal).map((each) => [each.name_hash, each]));
  return invokes.map((entry) => {
    const { acknowledged = 0, failed = 0, ended_ms = 0, first_index } = spawns.get(entry.name_hash) ?? {};
    const counts = { total: 1, acknowledged, failed };
    const deadline_ms = entry.time_ms;
    const has_ended = isJoined(counts) && !isInvokeRedriven(journals, journal, first_index);
    // The time may have been set back since the child ended.
    const end_ms = has_ended ? Math.min(ended_ms, wall_ms) : deadline_ms;
    return {
      entry,
      deadline_ms,
      end_ms,
      counts,
      source_bytes: sections.children.get(journal, first_index)?.length ?? 0,
    };
  });
}

/** The first of some ends whose values fit into the journal. Throws QueueError if none does. */
function fitting(over: readonly Progress[], used_bytes: number, level: number): Progress[] {
  let bytes = used_bytes;
  return over.filter(({ source_bytes }, at) => {
    bytes += source_bytes;
    if (at === 0) checkLimit(bytes, bytesMaxAt(level), 'a journal', 'bytes', 'continue as new earlier');
    return bytes <= bytesMaxAt(level);
  });
}

/** Stores a wait that stays open, and the names that it awaits. */
function keepOpen(writer: JournalWriter, command: StepCommand, wait: Progress, now: CommandContext): Entry {
  const { kind, name_hash, awaited_hashes } = command;
  const { awaited } = writer.workflows.journals.sections;
  awaited.clear(writer.journal);
  for (const [place, each] of awaited_hashes.entries())
    awaited.put({ key: awaited.keyOf(writer.journal, place), name_hash: each });
  // `total` would say that the signal has come.
  const { total, acknowledged, failed } = wait.signal === undefined ? wait.counts : NO_CHILDREN;
  const content = { kind, name_hash, is_open: true, time_ms: wait.deadline_ms, total, acknowledged, failed };
  const record = command.open_record.length > 0 ? command.open_record : command.record;
  const entry = writer.put(
    { must_succeed: mustSucceed(command, wait.entry), ...content },
    now.locate(record),
    wait.entry,
  );
  writer.setWait(entry);
  return entry;
}

/** Finishes the command's wait, or else an invoke. */
function finish(
  writer: JournalWriter,
  command: StepCommand,
  { entry, counts, signal, source_bytes }: Progress,
  is_wait: boolean,
  now: CommandContext,
): Entry {
  const { journals } = writer.workflows;
  const { kind, name_hash } = is_wait || entry === undefined ? command : entry;
  const { total, acknowledged, failed } = counts;
  const is_failure = signal?.is_gap === true;
  const content = { kind, name_hash, is_open: false, time_ms: now.wall_ms, total, acknowledged, failed, is_failure };
  if (signal !== undefined && !hasFeature(now.level, 'workflow_control')) {
    const finished = writer.put(content, signal, entry);
    journals.rows.remove(signal.position);
    return finished;
  }
  // The signal keeps its place, so that a redrive can make it unread again.
  if (signal !== undefined) journals.entries.putSignal({ ...signal, reader_hash: name_hash });
  if (signal?.is_watched) writer.workflows.signal_reads.add(command.id, signal);
  if (is_wait) journals.sections.awaited.clear(writer.journal);
  writer.journal.bytes += source_bytes;
  const may_fail = mustSucceed(command, entry);
  const failures =
    may_fail && failed > 0 ? divideFailures(journals, writer.journal, command.awaited_hashes[0], failed) : undefined;
  const is_exhausted = failures !== undefined && failures.exhausted > 0;
  const must_succeed = may_fail && !(failures?.refused === 0 && !is_exhausted && isJoined(counts));
  const record = is_wait || entry === undefined ? now.locate(command.record) : entry;
  return writer.put({ must_succeed, is_exhausted, ...content }, record, entry);
}

/** A join keeps the meaning with which it has begun, because its handler may have been written for that one. */
function mustSucceed(command: StepCommand, earlier: Entry | undefined): boolean {
  return earlier?.must_succeed ?? command.must_succeed;
}

/** Marks exactly these entries as pending. The handler may have given up on others, which must not wake it. */
function markPending({ workflows, journal }: JournalWriter, pending: readonly Entry[], wait: Entry | undefined): void {
  if (journal.entries - journal.finished === Number(wait !== undefined)) return;
  const positions = new Set(pending.map(({ position }) => position));
  for (const entry of workflows.journals.entries.entriesOf(journal)) {
    const is_pending = positions.has(entry.position);
    if (entry.is_pending !== is_pending) workflows.journals.entries.putEntry({ ...entry, is_pending });
  }
}

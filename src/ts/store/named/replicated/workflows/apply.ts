/** Applies the commands of workflows. A command that is refused changes nothing. */
import type {
  AbortChildrenCommand,
  ChildrenEndedCommand,
  ForwardedMessage,
  SignalCommand,
  StepCommand,
} from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import {
  CHILDREN_MAX,
  JOURNAL_BYTES_MAX,
  JOURNAL_ENTRIES_MAX,
  UNREAD_SIGNALS_MAX,
} from '../../../../protocol/queues/limits.js';
import { checkLimit, STEP_KINDS, StepKind, WAITS } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../leases/command.js';
import { type Delivery, DeliveryState } from '../leases/delivery.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import { SUSPENDED } from '../leases/lease_numbers.js';
import type { Partition } from '../leases/partition.js';
import { suspend } from '../leases/settle.js';
import { type Entry, type Journal, Phase, UNREAD_SIGNAL } from './journals.js';
import { isJoined } from './spawned.js';
import { isUnfinished, type Workflows } from './state.js';

/** The backoff of a wait without a deadline: 100 years. */
const LONGEST_WAIT_MS = 100 * 365 * 24 * 3_600_000;
const NO_CHILDREN = { total: 0, acknowledged: 0, failed: 0 };

/** The entry of a step after its command, or null if the message is suspended. `is_new` is false for a repetition. */
export type StepResult = { readonly entry: Entry; readonly is_new: boolean } | null;

/** A step that has passed its checks and will change something. */
interface AdmittedStep {
  readonly delivery: Delivery;
  readonly journal: Journal | undefined;
  /** The open entry that the step continues, and the signal that ends it. */
  readonly earlier: Entry | undefined;
  readonly signal: Entry | undefined;
  /** The children of a spawn that no earlier command has stored. */
  readonly sends: ForwardedMessage[];
}

/**
 * Checks a step, and returns its result if it is a repetition. Throws QueueError. This changes nothing, so the master
 * also calls it before it proposes.
 */
export function checkStep(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
): AdmittedStep | { readonly result: StepResult } {
  const { id, lease, kind, name_hash, record, first_index } = command;
  const { workflows } = group;
  const delivery = group.unsettled.get(id);
  if (delivery?.lease !== lease || delivery.state !== DeliveryState.IN_FLIGHT) {
    if (WAITS.has(kind) && group.leases.endingOf(lease) === SUSPENDED) return { result: null };
    throw new QueueError('lease_lost', 'the lease has ended, so the step is not recorded');
  }
  const journal = workflows?.journals.get(group, id);
  const named = (journal && workflows?.journals.entriesOf(journal, name_hash)) ?? [];
  const earlier = named.find((each) => each.kind !== UNREAD_SIGNAL);
  if (earlier !== undefined) {
    const problem = `the journal has a step of this name whose kind is "${STEP_KINDS[earlier.kind]}"`;
    checkArgument(earlier.kind === kind, `${problem}: give this step another name`, 'name');
    if (!earlier.is_open) return { result: { entry: earlier, is_new: false } };
  }
  const deadline_ms = earlier?.time_ms ?? Number.POSITIVE_INFINITY;
  const signal = named.find((each) => kind === StepKind.signal && each !== earlier && each.time_ms <= deadline_ms);
  const added_bytes = (signal ?? record).length - (earlier?.length ?? 0);
  checkLimit((journal?.entries ?? 0) + Number(earlier === undefined), JOURNAL_ENTRIES_MAX, 'a journal', 'entries');
  checkLimit((journal?.bytes ?? 0) + added_bytes, JOURNAL_BYTES_MAX, 'a journal', 'bytes');
  if (kind !== StepKind.spawn) return { delivery, journal, earlier, signal, sends: [] };
  const stored = earlier?.total ?? 0;
  checkArgument(
    first_index <= stored,
    `first_index must not exceed the ${stored} messages of this spawn so far`,
    'first_index',
  );
  const sends = command.sends.slice(stored - first_index);
  if (earlier !== undefined && sends.length === 0 && !command.done)
    return { result: { entry: earlier, is_new: false } };
  checkLimit((workflows?.parentOf(group, id)?.total ?? 0) + sends.length, CHILDREN_MAX, 'a message', 'children');
  if (sends.length > 0 && !partition.waiting_sends.hasRoom(sends)) {
    const problem = `too many messages wait for room in queue "${sends[0]?.queue}"`;
    throw new QueueError('queue_full', `${problem}: repeat this part of the spawn later`);
  }
  return { delivery, journal, earlier, signal, sends };
}

/** Records a step, a part of a spawn or the end of a wait, or suspends the message. Throws QueueError. */
export function applyStep(
  partition: Partition,
  group: LeaseGroup,
  command: StepCommand,
  now: CommandContext,
): StepResult {
  const step = checkStep(partition, group, command);
  if ('result' in step) return step.result;
  const { delivery, earlier, signal, sends } = step;
  const { id, kind, name_hash, timeout_ms } = command;
  const workflows = partition.useControl().useWorkflows();
  const { journals } = workflows;
  const journal = step.journal ?? journals.create(id);
  const position = earlier?.position ?? journals.nextPosition(journal);
  const deadline_ms = earlier?.time_ms ?? (timeout_ms < 0 ? Number.POSITIVE_INFINITY : now.wall_ms + timeout_ms);
  let [counts, is_open] = [NO_CHILDREN, WAITS.has(kind) && now.wall_ms < deadline_ms];
  if (kind === StepKind.spawn) {
    addChildren(partition, workflows, group, journal, { ...command, sends }, now);
    [counts, is_open] = [{ ...counts, total: (earlier?.total ?? 0) + sends.length }, !command.done];
  } else if (kind === StepKind.join) {
    counts = workflows.spawned.parents.get(journal.parent) ?? counts;
    is_open &&= !isJoined(counts);
  } else if (signal !== undefined) {
    journals.rows.remove(signal.position);
    [counts, is_open] = [{ ...counts, total: 1 }, false];
  }
  const { total, acknowledged, failed } = counts;
  const { instance, offset, length, checksum } = signal ?? now.locate(command.record);
  const time_ms = is_open ? deadline_ms : now.wall_ms;
  // biome-ignore format: the fields share a line.
  const entry = {
    position, kind, name_hash, is_open, time_ms, total, acknowledged, failed, instance, offset, length, checksum,
  };
  const suspends = is_open && WAITS.has(kind);
  journals.put(entry);
  journal.entries += Number(earlier === undefined);
  journal.bytes += length - (earlier?.length ?? 0);
  journal.phase = Phase.running;
  if (suspends) journals.setWait(journal, entry);
  journals.save(group, journal);
  workflows.step_count += Number(!is_open);
  // A workflow that makes progress gets all of its attempts again.
  if (!suspends || earlier === undefined) [delivery.attempts, delivery.expiries] = [1, 0];
  if (!suspends) return { entry, is_new: true };
  suspend(group, delivery, now.clock_ms + Math.min(deadline_ms - now.wall_ms, LONGEST_WAIT_MS));
  return null;
}

/** Stores children as waiting sends, which the forwarder moves to their partitions exactly once. */
function addChildren(
  { waiting_sends }: Partition,
  { spawned }: Workflows,
  { entry: { group_id } }: LeaseGroup,
  journal: Journal,
  { sends, is_recursive }: StepCommand,
  now: CommandContext,
): void {
  const [first_number] = sends.map((message) => waiting_sends.add(message, now));
  if (first_number === undefined) return;
  journal.parent ||= first_number;
  const { key: id, parent: key, number } = journal;
  const parent = spawned.parents.get(key) ?? {
    key,
    id,
    group_id,
    journal: number,
    detail_bytes: 0,
    is_aborted: 0,
    ...NO_CHILDREN,
  };
  spawned.add(parent, first_number, sends, is_recursive);
}

/** Returns the groups that lack a signal and have yet to finish its message. Throws QueueError, and changes nothing. */
export function checkSignal(partition: Partition, command: SignalCommand): LeaseGroup[] {
  const { id, name_hash } = command;
  const lacking: LeaseGroup[] = [];
  let is_duplicate = false;
  for (const group of partition.shared?.groups ?? []) {
    const journals = group.workflows?.journals;
    const journal = journals?.get(group, id);
    const is_unfinished = isUnfinished(partition, group, id);
    // The replay may be about to clear this journal, and the signal with it.
    if (is_unfinished && group.is_behind) throw new QueueError('unavailable', 'a replay of the group is starting');
    const entries = (journal && journals?.entriesOf(journal)) ?? [];
    const isSignal = ({ kind, total }: Entry): boolean =>
      kind === UNREAD_SIGNAL || (kind === StepKind.signal && total > 0);
    if (entries.some((each) => each.name_hash === name_hash && isSignal(each))) is_duplicate = true;
    else if (is_unfinished) {
      // A signal that ends a wait always fits, or unwanted signals could keep the workflow from ever waking.
      const unread = waitForSignal(group, command) ? 0 : entries.length - (journal?.entries ?? 0);
      checkLimit(unread + 1, UNREAD_SIGNALS_MAX, 'a message', 'unread signals');
      lacking.push(group);
    }
  }
  if (lacking.length > 0 || is_duplicate) return lacking;
  throw new QueueError('message_finished', 'every group has finished this message, so nothing would read the signal');
}

/** Stores a signal, and returns the number of groups that did not have it. Throws QueueError. */
export function applySignal(partition: Partition, command: SignalCommand, now: CommandContext): number {
  const { id, name_hash } = command;
  const groups = checkSignal(partition, command);
  const signal = { kind: UNREAD_SIGNAL, name_hash, is_open: false, ...now.locate(command.record) };
  for (const group of groups) {
    const { journals } = partition.useControl().useWorkflows();
    const journal = journals.get(group, id) ?? journals.create(id);
    const wait = waitForSignal(group, command);
    // A backoff stands still while the cluster is down, so a message can still wait after its deadline.
    const time_ms = Math.min(now.wall_ms, wait?.time_ms ?? now.wall_ms);
    journals.put({ position: journals.nextPosition(journal), time_ms, ...NO_CHILDREN, ...signal });
    // A message that was both redriven and replayed has ended once, and waits again.
    if (journal.phase >= Phase.ended) journal.phase = Phase.queued;
    journals.save(group, journal);
    if (wait !== undefined) wake(group, id);
  }
  return groups.length;
}

/** Counts the outcomes of children, and wakes the parents whose joins are over. Returns the number of first outcomes. */
export function countChildren(
  { control, groups }: Partition,
  command: ChildrenEndedCommand,
  now: CommandContext,
): number {
  const workflows = control?.workflows;
  if (!workflows) return 0;
  const { spawned, journals } = workflows;
  let count = 0;
  for (const { number, failed, record, detail_bytes } of command.children) {
    const child = spawned.finish(command, number);
    if (child === undefined) continue;
    const { parent, index } = child;
    count += 1;
    workflows.failed_child_count += Number(failed);
    parent[failed ? 'failed' : 'acknowledged'] += 1;
    parent.detail_bytes += detail_bytes;
    spawned.save(parent);
    const group = groups.get(parent.group_id);
    if (parent.journal === 0 || group === undefined) continue;
    const rank = parent.acknowledged + parent.failed;
    if (record.length > 0) journals.putChild(parent.journal, { index, rank, ...now.locate(record) });
    if (isJoined(parent) && journals.waitOf(group, parent.id)?.kind === StepKind.join) wake(group, parent.id);
  }
  return count;
}

/** The group in which a child of an aborted parent has yet to be aborted. */
export function groupToAbort(partition: Partition, id: number): LeaseGroup | undefined {
  const group = partition.groups.get(partition.control?.workflows?.children.unfinished.get(id)?.group_id ?? 0);
  return group && !group.control?.isAborted(id) && isUnfinished(partition, group, id) ? group : undefined;
}

/** Aborts children, and returns their number. */
export function abortChildren(
  partition: Partition,
  { ids, reason }: AbortChildrenCommand,
  now: CommandContext,
): number {
  const location = now.locate(reason);
  let count = 0;
  for (const id of ids) {
    const group = groupToAbort(partition, id);
    if (group && partition.useControl().abort(id, partition.laneGroup(group.entry.group_id), location)) count += 1;
  }
  return count;
}

/** Whether a signal would wake its message in some group. */
export function endsWait({ groups }: Partition, command: SignalCommand): boolean {
  return [...groups.values()].some((group) => waitForSignal(group, command) !== undefined);
}

function waitForSignal(group: LeaseGroup, { id, name_hash }: SignalCommand): Entry | undefined {
  const wait = group.workflows?.journals.waitOf(group, id);
  return wait?.kind === StepKind.signal && wait.name_hash === name_hash ? wait : undefined;
}

function wake({ unsettled }: LeaseGroup, id: number): void {
  const delivery = unsettled.get(id);
  if (delivery !== undefined) unsettled.setState(delivery, DeliveryState.WAITING);
}

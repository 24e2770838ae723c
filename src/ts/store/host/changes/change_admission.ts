/** A master's checks of an administrative request, just before it proposes the change. */
import { cutToLength } from '../../../common/text/error_text.js';
import type { ChangeRecord, ChangeStamp, QueueTarget, Removal, SignalTicket } from '../../../protocol/messages.js';
import { beganBefore, checkAwaited, FORGOTTEN_CHANGE, mayBeForgotten } from '../../../protocol/queues/change_stamp.js';
import { hasReason, QueueError } from '../../../protocol/queues/errors.js';
import { digestOf } from '../../queue/digests.js';
import type { Partition } from '../../queue/partition.js';
import type { QueueContext } from '../context.js';

/** A record keeps this much of the message of a refusal. */
const DETAIL_LENGTH_MAX = 300;
/** The refusals in a partition whose cause can go away, and after which no client repeats the same change. */
const FINAL_REFUSALS = [
  'message_not_found',
  'message_finished',
  'signal_conflict',
  'schedule_not_found',
  'queue_in_use',
  'workflow_limit',
  'undos_pending',
] as const;

/** One step of a change, as a request asks for it. */
export interface ChangeStep {
  /** A step without a stamp is applied as often as it arrives. */
  readonly stamp: ChangeStamp | undefined;
  /** Tells the steps of one change apart, such as the partitions of a purge. */
  readonly name: string;
  readonly is_signal?: boolean;
}

/** What a master does with a step. With neither field, it proposes the step without a record. */
export interface Admission {
  /** The record of an earlier attempt, whose outcome the master repeats. */
  readonly earlier?: ChangeRecord;
  /** The record that the master adds to its command. */
  readonly record?: ChangeRecord;
}

/** Looks for an earlier attempt of a step. Throws QueueError if the step must not be proposed. */
export function admit(context: QueueContext, paxos_group: number, { stamp, name, is_signal }: ChangeStep): Admission {
  if (stamp === undefined) return {};
  const { machine, environment } = context.options;
  const changes = machine.features(paxos_group).changes.of(is_signal);
  const key = keyOf(name, stamp);
  const earlier = changes.find(key);
  if (earlier !== undefined) return { earlier };
  // The replicated time never goes back, so after one wrong clock it would differ from every sender's.
  const time_ms = Math.floor(environment.wall_ms());
  checkAwaited(stamp, time_ms);
  if (mayBeForgotten(stamp, changes.forgotten_ms, time_ms)) throw new QueueError('unavailable', FORGOTTEN_CHANGE, true);
  return { record: { key, time_ms, count: 0, reason: '', detail: '', field: '', before: 0, left_out: 0, next: 0 } };
}

/**
 * Like `admit`, for a step in a partition. Requests name their queue, so a repetition may reach a newer queue of that
 * name, in any Paxos group or store. Throws QueueError in that case.
 */
export function admitInPartition(context: QueueContext, partition: Partition, step: ChangeStep): Admission {
  const { stamp, name } = step;
  if (stamp === undefined) return {};
  const { machine, log, environment } = context.options;
  const { queue } = partition;
  const paxos_group = context.paxosGroupOf(partition);
  const admission = admit(context, paxos_group, step);
  const { earlier, record } = admission;
  const key = keyOf(name, stamp);
  const isRecordedIn = (_: unknown, each: number): boolean =>
    machine.features(each).changes.of(step.is_signal).find(key) !== undefined;
  // The records of other stores are out of reach, so the times must decide for those.
  const is_for_older_queue =
    earlier === undefined
      ? Array.from({ length: log.groups }).some(isRecordedIn) ||
        beganBefore(stamp, queue.created_at_ms, environment.wall_ms())
      : (notesOf(earlier).queue_uid ?? queue.queue_uid) !== queue.queue_uid;
  if (is_for_older_queue) {
    const problem = `queue "${queue.name}" was deleted and created again after this change began`;
    throw new QueueError('queue_in_use', `${problem}: make a new change if it should apply to the new queue`);
  }
  return record === undefined ? admission : { record: withNotes(record, { queue_uid: queue.queue_uid }) };
}

function keyOf(name: string, { id }: ChangeStamp): Uint8Array {
  return digestOf(`${name} ${id}`);
}

/** What a master adds to the record of a step that it has not refused. The records of release 0.3.0 have no notes. */
export interface Notes {
  readonly queue_uid?: number;
  /** The count of a step whose record was stored by a later command, as at feature level 3. */
  readonly count?: number;
  /** The partitions that a start of moves has started empty. */
  readonly started_empty?: readonly number[];
  /** The ids of the moves that a cancellation has found. */
  readonly cancelled?: readonly number[];
  readonly switched?: readonly number[];
  /** The position at which a search continues. */
  readonly next?: number;
  readonly removal?: Omit<Removal, 'left_out'>;
  readonly ticket?: SignalTicket;
}

/** Reads the notes of a record. They are JSON in `detail`, which replicas of every release store without reading. */
export function notesOf({ reason, detail }: ChangeRecord): Notes {
  return reason === '' && detail !== '' ? JSON.parse(detail) : {};
}

/** Returns a copy of a record with further notes. */
export function withNotes(record: ChangeRecord, notes: Notes): ChangeRecord {
  return { ...record, detail: JSON.stringify({ ...notesOf(record), ...notes }) };
}

/** The record of a refused step. Without it, a late copy could succeed once the cause of the refusal is gone. */
export function refused(record: ChangeRecord, { reason, message, field }: QueueError): ChangeRecord {
  return { ...record, reason, detail: cutToLength(message, DETAIL_LENGTH_MAX), field: field ?? '' };
}

/** Whether a partition records an answer that changes nothing. It does not spend the reserve of a full disk on that. */
export function recordsEveryAnswer(context: QueueContext, target: QueueTarget): boolean {
  return context.options.hasSpace(context.paxosGroupOf(target));
}

/** Stores a record without changing anything else. Resolves to the count of the step's first record, or repeats its refusal. */
export function storeRecord(
  context: QueueContext,
  target: QueueTarget,
  change: ChangeRecord,
  is_signal = false,
): Promise<number> {
  // A drop that selects nothing has no effect, and the replicas skip a signal whose record is a refusal.
  return is_signal ? context.apply(target, 'signal', { change }) : context.apply(target, 'drop_sends', { change });
}

/** The record of a step that has just been applied. It is another attempt's if that one was applied first. */
export function storedRecord(
  context: QueueContext,
  target: QueueTarget,
  record: ChangeRecord | undefined,
  is_signal = false,
): ChangeRecord | undefined {
  const { changes } = context.options.machine.features(context.paxosGroupOf(target));
  return record && changes.of(is_signal).find(record.key);
}

/** Runs an admitted step that counts something. If the step is refused, it records that, so that a late copy is refused too. */
export async function recordingRefusal(
  context: QueueContext,
  target: QueueTarget,
  { stamp, is_signal, record }: Omit<ChangeStep, 'name'> & { readonly record: ChangeRecord | undefined },
  run: () => Promise<number>,
): Promise<number> {
  try {
    return await run();
  } catch (error) {
    if (record === undefined || !hasReason(error, ...FINAL_REFUSALS) || !recordsEveryAnswer(context, target))
      throw error;
    const recording = storeRecord(context, target, refused(record, error), is_signal);
    // Only a repetition can have an abandoned copy, so a first attempt learns the reason even if the log is busy.
    return stamp?.age_ms === 0 ? recording.catch(() => Promise.reject(error)) : recording;
  }
}

/**
 * Like `admitInPartition`, for an operation on one group. The step has the group's name and not its id, so that a
 * late copy spares a newer group of that name.
 */
export function admitForGroup(
  context: QueueContext,
  target: QueueTarget,
  stamp: ChangeStamp | undefined,
  operation: string,
): Admission {
  const partition = context.partition(target);
  partition.group(target.group_id);
  return admitInPartition(context, partition, { stamp, name: nameForGroup(partition, target, operation) });
}

/** Whether an attempt has taken the step that `admitForGroup` would admit. */
export function hasRecordForGroup(...step: Parameters<typeof recordForGroup>): boolean {
  return recordForGroup(...step) !== undefined;
}

/** The record of the step that `admitForGroup` would admit, if an attempt has taken that step. */
export function recordForGroup(
  context: QueueContext,
  target: QueueTarget,
  stamp: ChangeStamp | undefined,
  operation: string,
): ChangeRecord | undefined {
  const partition = context.find(target);
  if (stamp === undefined || partition === undefined) return undefined;
  const { changes } = context.options.machine.features(context.paxosGroupOf(target));
  return changes.find(keyOf(nameForGroup(partition, target, operation), stamp));
}

function nameForGroup({ queue, index }: Partition, target: QueueTarget, operation: string): string {
  const group = queue.groups.find(({ group_id }) => group_id === target.group_id);
  return `${operation} ${queue.name} ${index} ${group?.name}`;
}

/** A master's checks of an administrative request, just before it proposes the change. */
import { cutToLength } from '../../../common/error_text.js';
import type { ChangeRecord, ChangeStamp, QueueTarget } from '../../../protocol/messages.js';
import { beganBefore, checkAwaited, FORGOTTEN_CHANGE, mayBeForgotten } from '../../../protocol/queues/change_stamp.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { QueueContext } from '../context.js';
import { digestOf } from '../replicated/leases/digests.js';
import type { Partition } from '../replicated/leases/partition.js';

/** A record keeps this much of the message of a refusal. */
const DETAIL_LENGTH_MAX = 300;

/** One step of a change, as a request asks for it. */
export interface ChangeStep {
  /** Absent in a request of an older release, which is then applied as often as it arrives. */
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
  if (!context.hasFeature(paxos_group, 'change_records')) return {};
  if (mayBeForgotten(stamp, changes.forgotten_ms, time_ms)) throw new QueueError('unavailable', FORGOTTEN_CHANGE, true);
  return { record: { key, time_ms, count: 0, reason: '', detail: '', field: '', before: 0 } };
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
  /** The count of a step whose record is stored by a later command. */
  readonly count?: number;
  /** The partitions that a start of moves has started empty. */
  readonly started_empty?: readonly number[];
  /** The ids of the moves that a cancellation has found. */
  readonly cancelled?: readonly number[];
  readonly switched?: readonly number[];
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
  const { queue, index } = partition;
  const group = queue.groups.find(({ group_id }) => group_id === target.group_id);
  const name = `${operation} ${queue.name} ${index} ${group?.name}`;
  return admitInPartition(context, partition, { stamp, name });
}

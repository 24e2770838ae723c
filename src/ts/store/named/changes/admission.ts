/** A master's checks of an administrative request, just before it proposes the change. */
import type { ChangeRecord, ChangeStamp, QueueTarget } from '../../../protocol/messages.js';
import { checkAwaited, FORGOTTEN_CHANGE, mayBeForgotten } from '../../../protocol/queues/change_stamp.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { QueueContext } from '../context.js';
import { hasJobsLevel } from '../jobs_level.js';
import { digestOf } from '../leases/digests.js';

/** A record keeps this much of the message of a refusal. */
const DETAIL_LENGTH_MAX = 300;

/** One step of a change, as a request asks for it. */
export interface ChangeStep {
  /** Absent in a request of an older release, which is then applied as often as it arrives. */
  readonly stamp: ChangeStamp | undefined;
  /** Tells the steps of one change apart, such as the partitions of a purge. */
  readonly name: string;
}

/** What a master does with a step. With neither field, it proposes the step without a record. */
export interface Admission {
  /** The record of an earlier attempt, whose outcome the master repeats. */
  readonly earlier?: ChangeRecord;
  /** The record that the master adds to its command. */
  readonly record?: ChangeRecord;
}

/** Looks for an earlier attempt of a step. Throws QueueError if the step must not be proposed. */
export function admit(context: QueueContext, paxos_group: number, { stamp, name }: ChangeStep): Admission {
  if (stamp === undefined) return {};
  const { machine, environment } = context.options;
  const { changes } = machine.features(paxos_group);
  const key = digestOf(`${name} ${stamp.id}`);
  const earlier = changes.find(key);
  if (earlier !== undefined) return { earlier };
  // The replicated time never goes back, so after one wrong clock it would differ from every sender's.
  const time_ms = Math.floor(environment.wall_ms());
  checkAwaited(stamp, time_ms);
  if (!hasJobsLevel(context, paxos_group)) return {};
  if (mayBeForgotten(stamp, changes.forgotten_ms, time_ms)) throw new QueueError('unavailable', FORGOTTEN_CHANGE, true);
  return { record: { key, time_ms, count: 0, reason: '', detail: '', field: '', before: 0 } };
}

/** The record of a refused step. Without it, a late copy could succeed once the cause of the refusal is gone. */
export function refused(record: ChangeRecord, { reason, message, field }: QueueError): ChangeRecord {
  return { ...record, reason, detail: message.slice(0, DETAIL_LENGTH_MAX), field: field ?? '' };
}

/**
 * Like `admit`, for an operation on one group of a partition. The step has the group's name and not its id, so that a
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
  return admit(context, context.paxosGroupOf(target), { stamp, name });
}

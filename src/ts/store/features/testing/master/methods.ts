/** The RPC methods behind `untilIdle` and `skipWaits`. */
import type {
  Init,
  ListWaitsResponse,
  PendingWait,
  QueueTarget,
  SkipWaitsRequest,
  SkipWaitsResponse,
} from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import { checkBatch } from '../../../../protocol/queues/limits.js';
import { admitInPartition, notesOf, withNotes } from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import { Delivery } from '../../../queue/tables/delivery.js';
import { deadlinesOf } from '../../reschedule/state/pending_waits.js';
import type { WorkflowService } from '../../workflows/master/service.js';
import { activityOf } from './activity.js';

/** The names of these methods. */
export type TestingMethod = 'GetActivity' | 'ListWaits' | 'SkipWaits';

/** Builds their handlers. */
export function testingMethods(context: QueueContext, workflows: WorkflowService): Pick<Handlers, TestingMethod> {
  return {
    GetActivity(target) {
      const partition = context.partition(target);
      return activityOf(partition, context.now(context.paxosGroupOf(target)), workflows.hasAborts(partition));
    },
    ListWaits: (target, { from }) => listWaits(context, target, from),
    SkipWaits: (target, request) => skipWaits(context, target, request),
  };
}

function listWaits(context: QueueContext, target: QueueTarget, from: number): Init<ListWaitsResponse> {
  checkInteger('from', from, 0);
  const partition = context.partition(target);
  const { group_id } = target;
  const { wall_ms } = context.now(context.paxosGroupOf(target));
  const group = partition.groups.get(group_id);
  const waits: PendingWait[] = [];
  let examined = 0;
  for (const each of group_id === 0 ? partition.delayed.table.from(from) : (group?.unsettledFrom(from) ?? [])) {
    if (Math.max(examined, waits.length) >= context.limits.listed_waits_max) return { waits, next: each.position };
    examined += 1;
    const { id } = each;
    if (each instanceof Delivery) {
      for (const due_ms of group ? deadlinesOf(group, each, wall_ms) : []) waits.push({ group_id, id, due_ms });
    } else if (partition.willRun(id)) waits.push({ group_id, id, due_ms: each.time_ms });
  }
  return { waits };
}

async function skipWaits(
  context: QueueContext,
  target: QueueTarget,
  { waits, step, is_last, change: stamp }: SkipWaitsRequest,
): Promise<Init<SkipWaitsResponse>> {
  checkBatch(waits.length);
  for (const { id } of waits) checkInteger('each id', id, 1);
  const partition = context.partition(target);
  const name = `skip waits ${partition.queue.name} ${partition.index} ${step}`;
  const { earlier, record } = admitInPartition(context, partition, { stamp, name });
  if (earlier !== undefined) return { count: countOf(earlier), is_repeated: true, is_last: !notesOf(earlier).next };
  // Even a step without waits needs its record, or a repetition would end the waits that have begun since.
  const change = record && withNotes(record, is_last ? {} : { next: step + 1 });
  return { count: await context.apply(target, 'reschedule', { waits, change }), is_last };
}

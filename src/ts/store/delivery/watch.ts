import type { Init, QueueTarget, WatchRequest, WatchResponse } from '../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../protocol/queues/errors.js';
import { DEFAULT_PRIORITY, PUB_PARTITIONS_MAX, RECEIVE_WAIT_MS_MAX } from '../../protocol/queues/limits.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { QueueContext } from '../host/context.js';
import type { WaitingLines } from './subscriptions/waiting_lines.js';

/**
 * Handles a Watch request: a long poll that leases nothing, and tells a gateway which partitions have messages for a
 * lease group. The reply is empty if the time is up. Every replica takes watches, but reports only the partitions that
 * it leads, so a watch outlasts a failover.
 */
export async function handleWatch(
  context: QueueContext,
  lines: WaitingLines,
  target: QueueTarget,
  request: WatchRequest,
  caller: RpcCaller,
): Promise<Init<WatchResponse>> {
  const { environment, wait_limits } = context.options;
  const { queue_ids, wait_ms, waited_ms, idle_workers } = request;
  checkInteger('wait_ms', wait_ms, 1, RECEIVE_WAIT_MS_MAX);
  checkInteger('waited_ms', waited_ms, 0);
  checkInteger('the number of partitions', queue_ids.length, 1, PUB_PARTITIONS_MAX);
  checkArgument(Math.min(...queue_ids) >= 0, 'a partition number cannot be negative');
  let onAnswer = (_counts: number[], _is_allotment: boolean): void => undefined;
  const answered = new Promise<[number[], boolean]>((resolve) => {
    onAnswer = (counts, is_allotment) => resolve([counts, is_allotment]);
  });
  const since_ms = environment.monotonic_ms() - waited_ms;
  const leave = lines.waitForMessages(target, {
    kind: 'watch',
    since_ms,
    has_left: false,
    queue_ids,
    idle_workers,
    onAnswer,
  });
  const forgetCaller = caller.onGone(leave);
  const cancelTimeout = environment.after(Math.min(wait_ms, wait_limits.wait_max_ms), leave);
  const [available, is_allotment] = await answered;
  forgetCaller();
  cancelTimeout();
  const priorities = available.map((_, at) =>
    lines.availability.nextPriority({ ...target, queue_id: queue_ids[at] ?? 0 }),
  );
  const reply = { available, priorities: priorities.some((each) => each !== DEFAULT_PRIORITY) ? priorities : [] };
  return is_allotment ? { is_share: true, ...reply } : reply;
}

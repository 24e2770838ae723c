/** Finds the message that a request names, by its id or its `dedup_id`. */

import type { MessageRequest, QueueTarget } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { checkKey } from '../../protocol/queues/limits.js';
import { dedupIdsOf } from '../features/dedup/state/dedup_ids.js';
import { statusesOf } from '../features/results/state/status.js';
import type { QueueContext } from '../host/context.js';
import { idsWithDigest, keepsDedupIds } from '../host/partitions/append.js';
import type { Times } from '../queue/command.js';
import type { Partition } from '../queue/partition.js';
import { dedupDigest } from './send.js';

/** The id of the message that a request names. Throws QueueError. */
export function idOfRequest(
  context: QueueContext,
  target: QueueTarget,
  request: Pick<MessageRequest, 'id' | 'dedup_id' | 'key' | 'tenant'>,
): number {
  if (request.dedup_id === '') return request.id;
  const id = findByDedupId(context, target, request);
  if (id !== undefined) return id;
  const { settings, queue } = context.partition(target);
  const scope = request.tenant === '' ? 'without a tenant' : 'of this tenant';
  const problem = `queue "${queue.name}" knows no message ${scope} that has this dedup_id`;
  const expiry = keepsDedupIds(settings) ? '' : `, or use its id if it is older than ${settings.dedup_window_ms} ms`;
  throw new QueueError('message_not_found', `${problem}: give the key and tenant with which it was sent${expiry}`);
}

/** The id of the message with a `dedup_id` that will still run, or else of the last one. Throws QueueError. */
export function findByDedupId(
  context: QueueContext,
  target: QueueTarget,
  request: Pick<MessageRequest, 'dedup_id' | 'key' | 'tenant'>,
): number | undefined {
  for (const field of ['dedup_id', 'key', 'tenant'] as const) checkKey(field, request[field]);
  const partition = context.partition(target);
  const now = context.now(context.paxosGroupOf(target));
  const digest = dedupDigest(partition, request);
  const ids = idsWithDigest(partition, digest, now.wall_ms);
  return (
    ids.find((each) => partition.willRun(each)) ??
    ids.find((each) => statusesOf(partition, each, now).length > 0) ??
    dedupIdsOf(partition)?.earlier.findLast(digest) ??
    ids[0]
  );
}

/** Throws QueueError unless a partition has a message, in any state. */
export function checkHasMessage(partition: Partition, id: number, now: Times): void {
  if (statusesOf(partition, id, now).length === 0) throw messageNotFound(partition);
}

/** The error for an id that a partition does not have. */
export function messageNotFound({ queue }: Partition): QueueError {
  return new QueueError('message_not_found', `queue "${queue.name}" does not have this message, or no longer has it`);
}

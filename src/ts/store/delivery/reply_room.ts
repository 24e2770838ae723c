import type { QueueTarget } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import type { RpcCaller } from '../../rpc/server/connection.js';

/** Waits until the store has memory for a reply with this many bytes of messages. Rejects with `overloaded`. */
export async function reserveReply(caller: RpcCaller, { queue_uid }: QueueTarget, bytes: number): Promise<void> {
  if ((await caller.reserveReply?.(queue_uid, bytes)) !== false) return;
  throw new QueueError('overloaded', 'the store has too many large replies in flight: try again later');
}

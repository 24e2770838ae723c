/** The way from the stores to a worker, for the receives of both the HTTP API and SQS. */
import { PhxError } from '../../errors.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import type { ReceivedMessage, ReceiveOptions } from '../../store_client/queues/receiver.js';
import type { Exchange } from './exchange.js';
import { decompressFitting } from './message_json.js';

/** Leases the messages for one reply. Messages that do not reach the client are released, and so lose no attempt. */
export async function receiveMessages(
  client: QueueClient,
  exchange: Exchange,
  queue: string,
  options: ReceiveOptions,
): Promise<readonly ReceivedMessage[]> {
  exchange.checkReplyShare();
  const { onLeases, master_wait_ms } = exchange;
  const receive = (): Promise<ReceivedMessage[]> =>
    client.receive(queue, { onLeases, master_wait_ms, ...options }).catch(noneIfAborted);
  const leased = await (options.wait_ms ? exchange.whileWaiting(queue, receive) : receive());
  if (leased.length === 0) return leased;
  const messages = decompressFitting(leased);
  // The exchange keeps only the receipts, because a slow client may take minutes to read its reply.
  const receipts = leased.map(({ receipt }) => receipt);
  const surplus = receipts.splice(messages.length);
  const unless_repeated = Boolean(options.request_id);
  exchange.ifUndelivered(() => client.leases.release(queue, receipts, { unless_repeated }));
  if (surplus.length > 0) await client.leases.release(queue, surplus);
  // Other replies may have used up the share meanwhile. This check saves building a reply that would be refused.
  exchange.checkReplyShare();
  return messages;
}

/** A receive is aborted if its client hangs up or the gateway closes. It then holds no lease. */
function noneIfAborted(error: unknown): ReceivedMessage[] {
  if (error instanceof PhxError && error.code === 'ABORTED') return [];
  throw error;
}

/** The operations that lease messages and watch their leases. They take and return decoded values. */

import { PhxError } from '../../errors.js';
import { Decompression } from '../../protocol/compression.js';
import type { QueueEntry } from '../../protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../protocol/queues/limits.js';
import { hasManyHeaders } from '../../protocol/queues/many_headers.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { LeaseNotices } from '../../store_client/queues/lease_watcher.js';
import type { Message, ReceivedMessage, ReceiveOptions } from '../../store_client/queues/receiver.js';
import { requireGroup, requireReceipts } from './group_rights.js';
import type { OperationCall } from './operation.js';

/** A subscription repeats receives with this wait. */
const SUBSCRIPTION_WAIT_MS = 30_000;
/** A subscription fails after this long without a master. The node may be cut off, although it answers pings. */
const SUBSCRIPTION_MASTER_WAIT_MS = 5_000;
const DECOMPRESSION = new Decompression();

/** What a worker asks for. */
export interface ReceiveInput
  extends Pick<ReceiveOptions, 'group' | 'max' | 'wait_ms' | 'lease_ms' | 'per_key' | 'request_id' | 'repeated'> {
  /** @default the caller's address */
  readonly worker?: string;
}

/** Leases the messages for one reply. Messages that do not reach the client are released, and so lose no attempt. */
export function receiveMessages(
  call: OperationCall,
  queue: string,
  input: ReceiveInput,
): Promise<readonly ReceivedMessage[]> {
  return lease(call, queue, input, input.wait_ms ?? 0, undefined);
}

/** Like `receiveMessages`, but ignores `wait_ms`, and waits until it has messages or its signal fires. */
export async function subscribe(
  call: OperationCall,
  queue: string,
  input: ReceiveInput,
): Promise<readonly ReceivedMessage[]> {
  for (;;) {
    const messages = await lease(call, queue, input, SUBSCRIPTION_WAIT_MS, SUBSCRIPTION_MASTER_WAIT_MS);
    if (messages.length > 0 || call.exchange.signal.aborted) return messages;
  }
}

/** Waits for a notice about running leases. Rejects if a receipt belongs to a group that the caller may not receive. */
export async function watchLeases(
  call: OperationCall,
  queue: string,
  receipts: readonly string[],
  wait_ms?: number,
): Promise<LeaseNotices> {
  const { client, caller, exchange } = call;
  if (!caller.may('receive', queue)) await requireReceipts(call, queue, receipts);
  return exchange.whileWaiting(queue, () =>
    client.watchLeases(queue, receipts, exchange.signal, wait_ms).catch((error: unknown) => {
      noneIfAborted(error);
      return { revoked: [], aborted: [] };
    }),
  );
}

async function lease(
  { client, caller, exchange }: OperationCall,
  queue: string,
  { worker: name, wait_ms: _requested, ...fields }: ReceiveInput,
  wait_ms: number,
  master_wait_ms: number | undefined,
): Promise<readonly ReceivedMessage[]> {
  requireGroup(caller, 'receive', queue, fields.group ?? DEFAULT_GROUP);
  exchange.checkReplyShare();
  const { onLeases, signal, has_waited } = exchange;
  const worker = { name: name ?? caller.address ?? 'local', is_shared: name === undefined };
  const checkQueue = (entry: QueueEntry): void => exchange.checkQueue(entry);
  const receive = (): Promise<ReceivedMessage[]> =>
    client
      .receive(queue, { onLeases, checkQueue, signal, has_waited, worker, wait_ms, master_wait_ms, ...fields })
      .catch(noneIfAborted);
  const leased = await (wait_ms > 0 ? exchange.whileWaiting(queue, receive) : receive());
  if (leased.length === 0) {
    // Messages that were leased before a revocation still go out, because an error would leave them leased.
    caller.checkKey();
    return leased;
  }
  // A lost delivery may exceed a resumed subscription's credit. The rest is not released: another stream may have it.
  if (master_wait_ms !== undefined) leased.length = Math.min(leased.length, fields.max ?? 1);
  const messages = decompressFitting(leased);
  // The exchange keeps only the receipts, because a slow client may take minutes to read its reply.
  const receipts = leased.map(({ receipt }) => receipt);
  const surplus = receipts.splice(messages.length);
  const has_many_headers = hasManyHeaders({ messages });
  exchange.delivers = { count: messages.length, isolates: messages[0]?.isolate === true, has_many_headers };
  const unless_repeated = Boolean(fields.request_id);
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

/**
 * Decompresses the items of a pub, and returns as many of the first messages as fit into a reply, but at least one. A
 * body that cannot be decompressed keeps its `buffer_type`.
 */
export function decompressFitting<Each extends Message>(messages: readonly Each[]): readonly Each[] {
  if (messages.every(({ buffer_type }) => buffer_type === 0)) return messages;
  const fitting: Each[] = [];
  let bytes = 0;
  for (const message of messages) {
    const plain = decompress(message);
    bytes += plain.body.length;
    if (bytes > BATCH_BYTES_MAX && fitting.length > 0) break;
    fitting.push(plain);
  }
  return fitting;
}

function decompress<Each extends Message>(message: Each): Each {
  try {
    const body = DECOMPRESSION.of(message.buffer_type)?.decompress(message.body);
    return body === undefined ? message : { ...message, body, buffer_type: 0 };
  } catch {
    return message;
  }
}

/**
 * Peek: reads items of any queue that has some, configured or not, on any replica, and moves nothing. For tools: what it gives
 * may be older than what the master has.
 */
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { GetRequest } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { StoreView } from '../config/store_view.js';
import { startFromWire } from '../queue/cursors.js';
import { type Destination, type Refusal, refusal } from '../rpc/admission.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { type ReadResult, readQueue } from './read_queue.js';

/** Reads up to `limit` items behind `next_cursor_id`, for all consumer groups. Rejects with LOG_CORRUPT. */
export async function peekItems(
  request: GetRequest,
  view: StoreView,
  log: Pick<ReplicatedLog, 'value'>,
  machine: StoreStateMachine,
): Promise<ReadResult | Refusal> {
  const destination: Destination = request;
  if (destination.topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
  if (destination.store_id !== view.store_id) return refusal(RetCode.RANGE_STORE);
  const queue = machine.queue(request.queue_id);
  if (queue === undefined) return refusal(RetCode.RANGE_QUEUE);
  const next = startFromWire(request.next_cursor_id);
  return readQueue(queue.index, {
    start: { prev: 0, next },
    items_max: request.limit,
    bytes_max: view.items_byte_size_limit,
    youngest: null,
    wants: () => true,
    value: (instance) => log.value(queue.group, instance),
    expired: () => false,
    is_followed: false,
  });
}

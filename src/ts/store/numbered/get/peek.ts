/**
 * Peek: lets tools read any existing queue, configured or not, on any replica, without moving a cursor. A follower may
 * not have the newest items yet.
 */
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { GetRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { checkStore, type Refusal, refusal } from '../../shared/admission.js';
import { startFromWire } from '../../shared/cursor.js';
import { type ReadResult, readQueue } from './read_queue.js';

/** Reads up to `limit` items after `next_cursor_id`, for any consumer group. Rejects with PhxError LOG_CORRUPT. */
export async function peekItems(
  request: GetRequest,
  view: StoreView,
  log: Pick<ReplicatedLog, 'value'>,
  machine: StoreStateMachine,
): Promise<ReadResult | Refusal> {
  const refused = checkStore(view, request);
  if (refused !== null) return refused;
  const queue = machine.queue(request.queue_id);
  if (queue === undefined) return refusal(RetCode.RANGE_QUEUE);
  const next = startFromWire(request.next_cursor_id);
  return readQueue(queue.index, {
    start: { prev: 0, next },
    items_max: request.limit,
    bytes_max: view.items_byte_size_limit,
    cutoff: null,
    wants: () => true,
    value: (instance) => log.value(queue.group, instance),
    expired: () => false,
    is_reconciled: false,
  });
}

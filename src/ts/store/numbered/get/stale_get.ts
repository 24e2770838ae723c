/**
 * A stale Get is served by any replica, such as the nearest one, from the state that it has applied. It returns the
 * items that the consumer group would receive, but moves no cursor. A follower may not have the newest items yet.
 */
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { GetRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { checkDestination, type Refusal, refusal } from '../../shared/admission.js';
import { CURSOR_NONE, startFromWire } from '../../shared/cursor.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import type { QueueState } from '../queue/queue_state.js';
import { emptyReadResult, type ReadResult, readQueue } from './read_queue.js';
import { firstReadable } from './retained_range.js';

/** Dependencies of {@link getStale}. */
export interface StaleGetDependencies {
  readonly view: StoreView;
  readonly log: Pick<ReplicatedLog, 'value'>;
  readonly machine: StoreStateMachine;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** Called when a value cannot be read from the log. */
  readonly onUnreadable: (queue: QueueState, error: PhxError) => void;
}

/** Reads after `next_cursor_id` or after this replica's acknowledged cursor, whichever is higher. */
export async function getStale(
  request: GetRequest,
  { view, log, machine, now_ms, onUnreadable }: StaleGetDependencies,
): Promise<ReadResult | Refusal> {
  const { consumer_group_id, queue_id, limit } = request;
  const refused = checkDestination(view, request);
  if (refused !== null) return refused;
  if (consumer_group_id < 1 || consumer_group_id > CONSUMER_GROUP_MAX) {
    return refusal(RetCode.GET_ADJUST_CURSOR_ID_FAIL);
  }
  const asked = startFromWire(request.next_cursor_id);
  const queue = machine.queue(queue_id);
  if (queue === undefined) return emptyReadResult({ prev: CURSOR_NONE, next: asked });
  const { prev } = queue.cursors.of(consumer_group_id);
  const deadline_ms = now_ms() + view.get_loop_max_time_ms;
  try {
    return await readQueue(queue.index, {
      // The client's cursor may be ahead of this replica's state, so it is used as given. The master would instead
      // rewind a client whose cursor it does not recognize.
      start: { prev, next: firstReadable(queue, Math.max(asked, prev)) },
      items_max: limit,
      bytes_max: view.items_byte_size_limit,
      cutoff: request.atime === 0n ? null : { seconds: Number(request.atime), milliseconds: request.atime_ms },
      wants: (item) => item.isFor(consumer_group_id) && !view.skips(item, queue_id, consumer_group_id),
      value: (instance) => log.value(queue.group, instance),
      expired: () => now_ms() > deadline_ms,
      is_reconciled: false,
    });
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    onUnreadable(queue, error);
    return refusal(RetCode.GET_ITEM_BY_CURSOR_ID);
  }
}

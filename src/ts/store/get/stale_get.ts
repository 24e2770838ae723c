/**
 * A Get whose client takes what any replica has, the nearest one for example: answered from what this replica has applied, whoever
 * leads. It sees what the group would get, moves nothing and acknowledges nothing, and what it sees may be older than at the master.
 */
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { GetRequest } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { StoreView } from '../config/store_view.js';
import { CONSUMER_GROUP_MAX, CURSOR_NONE, startFromWire } from '../queue/cursors.js';
import { checkDestination, type Refusal, refusal } from '../rpc/admission.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import { nothingRead, type ReadResult, readQueue } from './read_queue.js';
import { firstReadable } from './retained_range.js';

/** What `getStale` needs. */
export interface StaleGetDependencies {
  readonly view: StoreView;
  readonly log: Pick<ReplicatedLog, 'value'>;
  readonly machine: StoreStateMachine;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** A value could not be read. */
  readonly onUnreadable: (queue: QueueState, error: PhxError) => void;
}

/** Reads behind `next_cursor_id`, or behind what this replica knows to be acknowledged, which is the `prev` of the answer. */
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
  if (queue === undefined) return nothingRead({ prev: CURSOR_NONE, next: asked });
  const { prev } = queue.cursors.of(consumer_group_id);
  const deadline_ms = now_ms() + view.get_loop_max_time_ms;
  try {
    return await readQueue(queue.index, {
      // Other than a client of the master, this one may have seen more than this replica knows.
      start: { prev, next: firstReadable(queue, Math.max(asked, prev)) },
      items_max: limit,
      bytes_max: view.items_byte_size_limit,
      youngest: request.atime === 0n ? null : { seconds: Number(request.atime), milliseconds: request.atime_ms },
      wants: (item) => item.isFor(consumer_group_id) && !view.skips(item, queue_id, consumer_group_id),
      value: (instance) => log.value(queue.group, instance),
      expired: () => now_ms() > deadline_ms,
      is_followed: false,
    });
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    onUnreadable(queue, error);
    return refusal(RetCode.GET_ITEM_BY_CURSOR_ID);
  }
}

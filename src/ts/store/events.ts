/** What a store does with its queues, as it happens: channels of node:diagnostics_channel. Cursors are those of the queue. */
import { EventChannel } from '../common/event_channel.js';
import type { Finding } from './reconciliation/findings.js';

interface GroupQueue {
  readonly queue_id: number;
  readonly consumer_group_id: number;
}

export const store_events = {
  /** Items are in their queue, the first one at `cursor`; `repeated_items` of the request were there already. */
  add: new EventChannel<{
    readonly queue_id: number;
    readonly cursor: number | null;
    readonly items: number;
    readonly bytes: number;
    readonly repeated_items: number;
  }>('phxqueue:store:add'),
  /** A Get is about to be answered: up to `acknowledged` the group is done, up to `handed_out` it got everything. */
  get: new EventChannel<
    GroupQueue & {
      readonly items: number;
      readonly bytes: number;
      readonly skipped_items: number;
      readonly acknowledged: number;
      readonly handed_out: number;
      readonly waited_ms: number;
    }
  >('phxqueue:store:get'),
  /** A request, or one of several in one, is refused: wrong, too large, for another replica, or there is no room. */
  refuse: new EventChannel<{ readonly method: string; readonly ret: number }>('phxqueue:store:refuse'),
  /** Told every second of each queue that this replica leads: so many items the group has not acknowledged. */
  backlog: new EventChannel<GroupQueue & { readonly items: number }>('phxqueue:store:backlog'),
  /** What followed a group's cursor is not kept any more: it goes on behind `to`. */
  cursor_jump: new EventChannel<GroupQueue & { readonly from: number; readonly to: number }>(
    'phxqueue:store:cursor_jump',
  ),
  /** Reconciliation found that what went in is not what came out. */
  mismatch: new EventChannel<Finding>('phxqueue:store:mismatch'),
};

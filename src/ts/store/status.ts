/** The store's fields of the `/status` page, which `store_tool_main` also reads. */

import type { StoreView } from './host/config/store_view.js';
import type { StoreStateMachine } from './host/state/state_machine.js';
import type { CursorSync } from './numbered/get/cursor_sync.js';
import type { QueueState } from './numbered/queue/queue_state.js';
import type { StrandedItems } from './numbered/retention/stranded_items.js';
import { CURSOR_NONE } from './shared/cursor.js';

type Stranded = Pick<StrandedItems, 'backlogs' | 'count'>;

/** The components that the status is read from. */
interface StatusSources {
  readonly machine: StoreStateMachine;
  readonly cursor_sync: CursorSync;
  readonly view: StoreView;
  readonly stranded: Stranded;
}

/** A consumer group's progress in a queue. A cursor that was never set is null. */
interface GroupLag {
  readonly consumer_group: number;
  /** Whether the configuration assigns the consumer group to the queue. */
  readonly configured: boolean;
  readonly acknowledged: number | null;
  /** The cursor of the last item sent to the consumer group. */
  readonly delivered: number | null;
  /** The acknowledged cursor that survives a failover. */
  readonly replicated: number | null;
  /** Number of unacknowledged items. */
  readonly lag_items: number;
}

/** The size of a queue, and the progress of its consumer groups. */
export interface QueueDepth {
  readonly queue: number;
  readonly group: number;
  /** Number of retained items. */
  readonly items: number;
  /** Unacknowledged items whose consumer group is no longer configured for the queue. */
  readonly stranded_items: number;
  readonly first_cursor: number | null;
  readonly last_cursor: number | null;
  readonly consumer_groups: readonly GroupLag[];
}

/** Returns the size of a queue and the lag of its consumer groups. Only the queue's master has the latest cursors. */
export function queueDepth(queue: QueueState, view: StoreView, stranded: Stranded): QueueDepth {
  const { queue_id, group, index, cursors } = queue;
  const stranded_items = new Map(stranded.backlogs(queue).map(({ consumer_group, items }) => [consumer_group, items]));
  const configured = view.groupsOf(queue_id);
  const known = [...cursors.entries()].map(([consumer_group]) => consumer_group);
  const groups = [...new Set([...configured, ...known, ...stranded_items.keys()])].sort((a, b) => a - b);
  return {
    queue: queue_id,
    group,
    items: index.items,
    stranded_items: stranded.count(queue),
    first_cursor: index.firstCursor,
    last_cursor: cursorOrNull(index.lastCursor),
    consumer_groups: groups.map((consumer_group) => {
      const { prev, next, replicated_prev } = cursors.of(consumer_group);
      return {
        consumer_group,
        configured: configured.includes(consumer_group),
        acknowledged: cursorOrNull(prev),
        delivered: cursorOrNull(next),
        replicated: cursorOrNull(replicated_prev),
        lag_items: stranded_items.get(consumer_group) ?? index.countAfter(prev),
      };
    }),
  };
}

/** Returns the fields that a store adds to the status of every replica. Queues are sorted by id. */
export function storeStatus({
  machine,
  cursor_sync,
  view,
  stranded,
}: StatusSources): Readonly<Record<string, unknown>> {
  return {
    queues: [...machine.queues()].map((queue) => queueDepth(queue, view, stranded)).sort((a, b) => a.queue - b.queue),
    cursors_waiting: cursor_sync.waiting,
    delayed_items: machine.sum(({ delayed }) => delayed.count),
  };
}

function cursorOrNull(cursor: number): number | null {
  return cursor === CURSOR_NONE ? null : cursor;
}

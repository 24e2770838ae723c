/** What a store does now, for people and their scripts: the page `/status`, and the tool. */

import type { StoreView } from './config/store_view.js';
import type { CursorSync } from './get/cursor_sync.js';
import { CURSOR_NONE } from './queue/cursors.js';
import type { StrandedItems } from './retention/stranded_items.js';
import type { QueueState, StoreStateMachine } from './state/state_machine.js';

type Stranded = Pick<StrandedItems, 'backlogs' | 'count'>;

/** The parts of a running store that are asked. */
export interface StatusParts {
  readonly machine: StoreStateMachine;
  readonly cursor_sync: CursorSync;
  readonly view: StoreView;
  readonly stranded: Stranded;
}

/** Where a consumer group stands in a queue; cursors are null where there is none. */
export interface GroupLag {
  readonly consumer_group: number;
  /** Whether the configuration names it for the queue. */
  readonly configured: boolean;
  readonly acknowledged: number | null;
  readonly handed_out: number | null;
  /** The acknowledgement that survives a change of master. */
  readonly replicated: number | null;
  /** Items that it has not acknowledged. */
  readonly lag_items: number;
}

export interface QueueDepth {
  readonly queue: number;
  readonly group: number;
  /** Items that are kept. */
  readonly items: number;
  /** Unacknowledged items whose consumer group is no longer configured for the queue. */
  readonly stranded_items: number;
  readonly first_cursor: number | null;
  readonly last_cursor: number | null;
  readonly consumer_groups: readonly GroupLag[];
}

/** Depth and lag of a queue; true on the master of its Paxos group. */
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
        handed_out: cursorOrNull(next),
        replicated: cursorOrNull(replicated_prev),
        lag_items: stranded_items.get(consumer_group) ?? index.countAfter(prev),
      };
    }),
  };
}

/** All queues of which something is known, ascending. */
export function queueDepths(machine: StoreStateMachine, view: StoreView, stranded: Stranded): QueueDepth[] {
  return [...machine.queues()].map((queue) => queueDepth(queue, view, stranded)).sort((a, b) => a.queue - b.queue);
}

/** What a store adds to what every replica tells. */
export function storeStatus({ machine, cursor_sync, view, stranded }: StatusParts): Readonly<Record<string, unknown>> {
  return {
    queues: queueDepths(machine, view, stranded),
    cursors_waiting: cursor_sync.waiting,
    delayed_items: machine.sum(({ delayed }) => delayed.count),
  };
}

function cursorOrNull(cursor: number): number | null {
  return cursor === CURSOR_NONE ? null : cursor;
}

import type { StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import type { StrandedItems } from '../retention/stranded_items.js';

/** The number of items of a queue that a consumer group has not acknowledged. */
interface Backlog {
  readonly queue_id: number;
  readonly consumer_group_id: number;
  readonly items: number;
}

/**
 * Lists the backlogs of all configured consumer groups, and of removed groups that left unacknowledged (stranded)
 * items. Only a queue's master has the latest acknowledgements, so a follower's numbers may be too high.
 */
export function backlogs(
  machine: Pick<StoreStateMachine, 'queues'>,
  view: Pick<StoreView, 'groupsOf'>,
  stranded: Pick<StrandedItems, 'backlogs'>,
  isLed: (group: number) => boolean = () => true,
): Backlog[] {
  const found: Backlog[] = [];
  for (const queue of machine.queues()) {
    const { queue_id, group, index, cursors } = queue;
    if (!isLed(group)) continue;
    for (const consumer_group_id of view.groupsOf(queue_id)) {
      found.push({ queue_id, consumer_group_id, items: index.countAfter(cursors.of(consumer_group_id).prev) });
    }
    for (const { consumer_group, items } of stranded.backlogs(queue)) {
      found.push({ queue_id, consumer_group_id: consumer_group, items });
    }
  }
  return found;
}

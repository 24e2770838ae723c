import type { Settlement } from '../../protocol/messages.js';
import { SettleAction } from '../../protocol/queues/methods.js';
import type { LeaseGroup } from '../queue/lease_group.js';

/**
 * Returns the leases to which a settlement applies. With `any_lease`, the number of an earlier lease stands for the
 * message's current one. The master decides this, so that replicas of every release apply the same command.
 */
export function currentLeases(group: LeaseGroup, { action, ids, leases, any_lease }: Settlement): number[] {
  if (!any_lease) return leases;
  return leases.map((lease, index) => {
    const delivery = group.unsettled.get(ids[index] ?? 0);
    // Ending another worker's lease on a message with a key would let the next message of that key run beside it.
    if (delivery === undefined || delivery.lease <= lease || delivery.ref.key_hash !== 0) return lease;
    // A repeated request must not act again, and an acknowledged message is back only because it was replayed.
    const ending = group.leases.endingOf(lease);
    return ending === action || ending === SettleAction.ACK ? lease : delivery.lease;
  });
}

/** The restore hold in virtual stores. */
import { RestoreMarker } from '../../../../src/ts/store/host/backup/restore_marker.js';
import type { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import type { VirtualStore } from '../../../support/virtual_store.js';

/** Holds stores in their present state, as a restore with this id would, and starts them again. */
export function hold(stores: readonly VirtualStore[], restore_id = 'first'): void {
  for (const store of stores) {
    const marker = new RestoreMarker(restore_id, true);
    for (const paxos_group of store.machine.paxos_groups) marker.mark(paxos_group);
    store.checkpoint();
    store.restart();
  }
}

/** Ends the holds of all stores. */
export async function resume({ restore }: QueueClient): Promise<void> {
  await restore.resume(await restore.state());
}

/** The ids of the Paxos groups of a store that are held. */
export function heldGroups({ machine }: VirtualStore): number[] {
  return machine.paxos_groups.filter(({ features }) => features.last_restore.hold !== null).map(({ id }) => id);
}

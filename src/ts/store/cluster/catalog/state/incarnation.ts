import type { GroupState } from '../../../host/state/group_state.js';

/**
 * Identifies a cluster between two restores, given the state of the catalog's Paxos group. The text differs between
 * clusters, and changes with every restore or recovery of the catalog's store.
 */
export function incarnationOf({ catalog, counter_floor, last_restore }: GroupState['features']): string {
  // Two restores of one backup can have the same floor, and the restores of older releases have no id.
  return `${catalog.cluster_id.toString(36)}-${counter_floor.floor.toString(36)}${last_restore.id}`;
}

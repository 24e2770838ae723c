import type { GroupState } from '../../../state/group_state.js';

/**
 * Identifies a cluster between two restores, given the state of the catalog's Paxos group. The text differs between
 * clusters, and changes with every restore or recovery of the catalog's store.
 */
export function incarnationOf({ catalog, counter_floor }: GroupState['features']): string {
  return `${catalog.cluster_id.toString(36)}-${counter_floor.floor.toString(36)}`;
}

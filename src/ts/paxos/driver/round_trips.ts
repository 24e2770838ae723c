/** How far away the other replicas are, by the answers to heartbeats. */
import type { Group } from '../core/group.js';
import { replicaNumberOf } from '../core/member_ids.js';

/**
 * The quickest of the last answers to leaders here, in milliseconds, by place; those that answer no more are not
 * there.
 */
export function roundTrips(groups: readonly Group[]): ReadonlyMap<number, number> {
  const quickest = new Map<number, number>();
  for (const group of groups) {
    if (group.role !== 'leader') continue;
    for (const { id } of group.configurations.at(-1)?.members ?? []) {
      const took_ms = group.roundTrip(id);
      if (took_ms === null || !group.isResponsive(id)) continue;
      quickest.set(replicaNumberOf(id), Math.min(took_ms, quickest.get(replicaNumberOf(id)) ?? took_ms));
    }
  }
  return quickest;
}

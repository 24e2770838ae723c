/** Whether the configuration lists the replicas that the groups have as members. */

import { replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { Replica } from '../replicated_log.js';

/** For people; empty if the configuration and the newest members of all groups name the same replicas. */
export function configurationMismatch(newest: readonly Configuration[], replicas: readonly Replica[]): string {
  const configured = new Set(replicas.map(({ id }) => id));
  /** By place: in how many groups it has a member. */
  const members = new Map<number, number>();
  for (const { members: named } of newest) {
    for (const place of new Set(named.map(({ id }) => replicaNumberOf(id))))
      members.set(place, (members.get(place) ?? 0) + 1);
  }
  const unlisted = [...members.keys()].filter((place) => !configured.has(place));
  const absent = [...configured].filter((place) => !members.has(place));
  const partial = [...members].filter(([place, groups]) => configured.has(place) && groups < newest.length);
  return [
    ...unlisted.map((place) => `replica ${place} is a member of groups, and not in the configuration`),
    ...absent.map((place) => `replica ${place} is in the configuration, and no member of any group`),
    ...partial.map(([place, groups]) => `replica ${place} is a member of ${groups} of ${newest.length} groups`),
  ].join('; ');
}

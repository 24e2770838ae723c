/**
 * Member ids and the places that they belong to. A place is a number in the configuration and stays; the member at it changes
 * when its replica lost what it had said. Each group gives ids of its own, each once, in ascending order; that of a founder is
 * its place. All ids of a place differ by multiples of REPLICAS_MAX, so whoever meets an id knows its place.
 */
import { PhxError } from '../../errors.js';
import type { Incarnation } from '../bootstrap/node_report.js';
import type { JoinProgress } from '../bootstrap/types.js';
import { MEMBER_ID_MAX } from './ballot.js';
import type { Configuration } from './members.js';
import type { Member } from './members_codec.js';

/** Most replicas of a store. A constant of the format: ids mean other places with another one. */
export const REPLICAS_MAX = 16;

/** The id of a replica that is no member. */
export const NO_ID = 0;

/** Births of founders are in the node records of all; the groups name founders by their ids alone. */
export const UNKNOWN_INCARNATION: Incarnation = '0'.repeat(16);

/** A group of which the members are known: those that govern the next instance to apply, and later ones. */
export interface GroupConfigurations {
  readonly configurations: readonly Configuration[];
}

/** The place that an id belongs to. */
export function replicaNumberOf(id: number): number {
  return ((id - 1) % REPLICAS_MAX) + 1;
}

/** The lowest id of a place that was not given before; null if all were. */
export function nextFreeId(place: number, { next_id }: Configuration): number | null {
  const lives = Math.ceil(Math.max(0, next_id - place) / REPLICAS_MAX);
  const id = place + lives * REPLICAS_MAX;
  return id <= MEMBER_ID_MAX ? id : null;
}

/** The member that a configuration names by its birth. */
export function memberWithIncarnation(birth: Incarnation, { members }: Configuration): Member | undefined {
  return members.find((member) => member.birth === birth);
}

/** The ids under which the newest members of each group name a birth as a voter, null where they do not. */
export function voterIds(birth: Incarnation, groups: readonly GroupConfigurations[]): (number | null)[] {
  return groups.map(({ configurations }) => {
    const newest = configurations.at(-1);
    const member = newest === undefined ? undefined : memberWithIncarnation(birth, newest);
    return member?.role === 'voter' ? member.id : null;
  });
}

/** How the newest members of each group name a birth, and its place. */
export function joinProgressOf(
  birth: Incarnation,
  place: number,
  groups: readonly GroupConfigurations[],
): JoinProgress {
  const newest = groups.flatMap(({ configurations }) => configurations.slice(-1));
  return {
    ids: voterIds(birth, groups),
    learner_groups: newest.filter((configuration) => memberWithIncarnation(birth, configuration)?.role === 'learner')
      .length,
    has_predecessor: newest.some(({ members }) =>
      members.some(({ id, role }) => role === 'voter' && replicaNumberOf(id) === place),
    ),
  };
}

/** What is said of a new member while others voted for what it has still to apply; empty once it did. */
export function catchUpReason(groups: readonly (GroupConfigurations & { readonly self: number })[]): string {
  const unsettled = groups.filter(({ self, configurations }) => {
    const present = configurations[0]?.members.find(({ id }) => id === self);
    return present?.role !== 'voter';
  });
  if (unsettled.length === 0) return '';
  return `it votes; in ${unsettled.length} groups it has still to apply what was chosen before it was a member`;
}

/** Throws CONFIG for more replicas than there are places. */
export function checkReplicaCount(replicas: number): void {
  if (replicas <= REPLICAS_MAX) return;
  throw new PhxError('CONFIG', `a store has at most ${REPLICAS_MAX} replicas, not ${replicas}`);
}

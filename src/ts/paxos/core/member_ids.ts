/**
 * Maps member ids to replica numbers. A replica number is a fixed slot in the configuration file. A replica that loses
 * its data rejoins under the same number as a new member, with a new id.
 *
 * Each Paxos group assigns its own ids, in ascending order, and never reuses one. An initial member's id is its replica
 * number. All ids of one replica number differ by multiples of REPLICAS_MAX, so the number can be computed from the id.
 */
import { PhxError } from '../../errors.js';
import { MEMBER_ID_MAX } from './ballot.js';
import type { Configuration } from './members.js';
import type { Member } from './members_codec.js';

/** Maximum number of replicas in a cluster. It is part of the format: changing it would map ids to other replicas. */
export const REPLICAS_MAX = 16;

/** The id of a replica that is not a member. */
export const NO_ID = 0;

/**
 * The placeholder that a Paxos group's member list has for the incarnation (the random id of the data folder) of an
 * initial member. The real incarnation is in each replica's bootstrap state (bootstrap/node_records.ts).
 */
export const UNKNOWN_INCARNATION = '0'.repeat(16);

/** The configurations of one Paxos group, beginning with the one in effect at the next instance to apply. */
export interface GroupConfigurations {
  readonly configurations: readonly Configuration[];
}

/** The replica number to which a member id belongs. */
export function replicaNumberOf(id: number): number {
  return ((id - 1) % REPLICAS_MAX) + 1;
}

/** The lowest unused member id for a replica number, or null if its ids are exhausted. */
export function nextFreeId(replica: number, { next_id }: Configuration): number | null {
  const generation = Math.ceil(Math.max(0, next_id - replica) / REPLICAS_MAX);
  const id = replica + generation * REPLICAS_MAX;
  return id <= MEMBER_ID_MAX ? id : null;
}

/** The member of a configuration that has the given incarnation. */
export function memberWithIncarnation(incarnation: string, { members }: Configuration): Member | undefined {
  return members.find((member) => member.incarnation === incarnation);
}

/** Returns the members that have a replica number. During a replacement there are two: a voter and a learner. */
export function membersOfReplica(configuration: Configuration | undefined, replica: number): Member[] {
  return configuration?.members.filter(({ id }) => replicaNumberOf(id) === replica) ?? [];
}

/** For each Paxos group, the id under which its newest configuration lists an incarnation as a voter, or null. */
export function voterIds(incarnation: string, groups: readonly GroupConfigurations[]): (number | null)[] {
  return groups.map(({ configurations }) => {
    const newest = configurations.at(-1);
    const member = newest === undefined ? undefined : memberWithIncarnation(incarnation, newest);
    return member?.role === 'voter' ? member.id : null;
  });
}

/** Summarizes how far an incarnation of `replica` has joined the newest configurations of the Paxos groups. */
export function joinProgressOf(
  incarnation: string,
  replica: number,
  groups: readonly GroupConfigurations[],
): { ids: (number | null)[]; learner_groups: number; has_predecessor: boolean } {
  const newest = groups.flatMap(({ configurations }) => configurations.slice(-1));
  const as_learner = newest.filter((each) => memberWithIncarnation(incarnation, each)?.role === 'learner');
  const isVoterHere = ({ id, role }: Member): boolean => role === 'voter' && replicaNumberOf(id) === replica;
  const has_predecessor = newest.some(({ members }) => members.some(isVoterHere));
  return { ids: voterIds(incarnation, groups), learner_groups: as_learner.length, has_predecessor };
}

/**
 * The not-ready reason of a new voter that has not yet applied the instances before its configuration took effect.
 * Empty once it has applied them in all Paxos groups.
 */
export function catchUpReason(groups: readonly (GroupConfigurations & { readonly self: number })[]): string {
  const lagging = groups.filter(({ self, configurations }) => {
    const member = configurations[0]?.members.find(({ id }) => id === self);
    return member?.role !== 'voter';
  });
  if (lagging.length === 0) return '';
  return `this node votes, but in ${lagging.length} Paxos groups it has not yet applied the values chosen before it joined`;
}

/** Throws CONFIG if there are more than REPLICAS_MAX replicas. */
export function checkReplicaCount(replicas: number): void {
  if (replicas <= REPLICAS_MAX) return;
  throw new PhxError('CONFIG', `a store has at most ${REPLICAS_MAX} nodes, not ${replicas}`);
}

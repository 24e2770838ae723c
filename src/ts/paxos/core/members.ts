/**
 * The configurations (member lists) of a Paxos group, by instance. A membership value chosen at instance i takes effect
 * at instance i + MEMBERS_DELAY (the α of "Paxos Made Simple", section 3). A leader proposes at most MEMBERS_DELAY
 * instances above its commit index, so it always knows whose acceptances count.
 */
import { assert } from '../../errors.js';
import type { Member, MembershipValue } from './members_codec.js';

/**
 * Number of instances between the choice of a configuration and its taking effect. It is part of the protocol: replicas
 * with different values would count different votes.
 */
export const MEMBERS_DELAY = 64;

/** The members of a Paxos group from instance `from` on. */
export interface Configuration {
  /** The instance at which the membership value was chosen; 0 for the initial members. */
  readonly chosen_at: number;
  /** The first instance at which the configuration is in effect. */
  readonly from: number;
  /** No member has ever had this id or a higher one. */
  readonly next_id: number;
  readonly members: readonly Member[];
}

/** The first configuration of a group. */
export function initialConfiguration(members: readonly Member[]): Configuration {
  return { chosen_at: 0, from: 0, next_id: Math.max(...members.map(({ id }) => id)) + 1, members };
}

/** A configuration with the ids of its voters. */
interface VoterSet {
  readonly configuration: Configuration;
  readonly voters: readonly number[];
}

/** The configurations that a replica still needs, oldest first, and the quorum checks on them. */
export class Members {
  #self: number;
  #list: VoterSet[] = [];
  #configurations: readonly Configuration[] = [];
  #others: readonly number[] = [];

  /** `list` begins with the configuration in effect at the next instance to apply. */
  constructor(self: number, list: readonly Configuration[]) {
    this.#self = self;
    this.reset(list);
  }

  /** The configurations to store in a checkpoint. */
  get list(): readonly Configuration[] {
    return this.#configurations;
  }

  /** The ids of all voters and learners in `list`, except this replica. */
  get others(): readonly number[] {
    return this.#others;
  }

  get newest(): Configuration {
    const last = this.#list[this.#list.length - 1];
    assert(last !== undefined, 'a Paxos group must have a configuration');
    return last.configuration;
  }

  /** The ids of the voters in the newest configuration. */
  get voters(): readonly number[] {
    return this.#list.at(-1)?.voters ?? [];
  }

  /** Changes this replica's member id. */
  setSelf(self: number): void {
    this.#self = self;
    this.#updateCaches();
  }

  /** Replaces all configurations. */
  reset(list: readonly Configuration[]): void {
    assert(list.length > 0, 'a Paxos group must have a configuration');
    this.#list = list.map(voterSetOf);
    this.#updateCaches();
  }

  /**
   * Adds the configuration chosen at `instance`. Returns false and ignores it if it is not based on the newest
   * configuration, or if the newest configuration is not in effect yet.
   */
  learn(instance: number, membership: MembershipValue): boolean {
    const { chosen_at, from } = this.newest;
    if (membership.based_on !== chosen_at || instance < from || instance <= chosen_at) return false;
    const { next_id, members } = membership;
    this.#list.push(voterSetOf({ chosen_at: instance, from: instance + MEMBERS_DELAY, next_id, members }));
    this.#updateCaches();
    return true;
  }

  /** The configuration chosen at `instance`, or null if there is none or `learn` ignored it. */
  chosenAt(instance: number): Configuration | null {
    return this.#list.find(({ configuration }) => configuration.chosen_at === instance)?.configuration ?? null;
  }

  /** Drops the configurations that are not in effect for any instance above `through`. */
  forget(through: number): void {
    const first = this.#firstAbove(through);
    if (first === 0) return;
    this.#list.splice(0, first);
    this.#updateCaches();
  }

  /** Whether the voters that satisfy `has` are a majority of the configuration in effect at `instance`. */
  isQuorum(instance: number, has: (id: number) => boolean): boolean {
    const set = this.#list[this.#firstAbove(instance - 1)];
    assert(set !== undefined, 'the configuration of an instance must be known');
    return isMajority(set, has);
  }

  /** Whether the voters that satisfy `has` are a majority in every configuration in effect above `through`. */
  isQuorumOfAll(through: number, has: (id: number) => boolean): boolean {
    return this.#everyAbove(through, (set) => isMajority(set, has));
  }

  /**
   * The highest number that a majority of the voters has reached in each configuration in effect above `through`, or
   * null if there is none. "All" in the name refers to the configurations, not to the voters. `reachedBy` returns one
   * member's number, such as the time at which its lease grant ends.
   */
  reachedByAll(through: number, reachedBy: (id: number) => number | undefined): number | null {
    let lowest = Number.POSITIVE_INFINITY;
    const everywhere = this.#everyAbove(through, (set) => {
      const reached = reachedByMajority(set, reachedBy);
      lowest = Math.min(lowest, reached);
      return reached > Number.NEGATIVE_INFINITY;
    });
    return everywhere ? lowest : null;
  }

  /** Whether `id` is a voter at `instance` or at any later instance. */
  isVoter(instance: number, id: number): boolean {
    for (let index = this.#firstAbove(instance - 1); index < this.#list.length; index += 1) {
      if (this.#list[index]?.voters.includes(id)) return true;
    }
    return false;
  }

  /** Whether `id` is a past member id that is in no configuration in effect above `through`. */
  isExcluded(through: number, id: number): boolean {
    if (id >= this.newest.next_id) return false;
    for (let index = this.#firstAbove(through); index < this.#list.length; index += 1) {
      for (const member of this.#list[index]?.configuration.members ?? []) if (member.id === id) return false;
    }
    return true;
  }

  /**
   * Whether `predicate` is true for every configuration in effect above `through`. Runs on each step, so it builds no
   * array.
   */
  #everyAbove(through: number, predicate: (set: VoterSet) => boolean): boolean {
    for (let index = this.#firstAbove(through); index < this.#list.length; index += 1) {
      const set = this.#list[index];
      if (set !== undefined && !predicate(set)) return false;
    }
    return true;
  }

  /** Index of the configuration in effect at `through + 1`. */
  #firstAbove(through: number): number {
    let index = this.#list.length - 1;
    while (index > 0 && (this.#list[index]?.configuration.from ?? 0) > through + 1) index -= 1;
    return index;
  }

  #updateCaches(): void {
    this.#configurations = this.#list.map(({ configuration }) => configuration);
    const ids = this.#configurations.flatMap(({ members }) => members.map(({ id }) => id));
    this.#others = [...new Set(ids)].filter((id) => id !== this.#self);
  }
}

function voterSetOf(configuration: Configuration): VoterSet {
  const voters = configuration.members.filter(({ role }) => role === 'voter').map(({ id }) => id);
  return { configuration, voters };
}

function isMajority({ voters }: VoterSet, has: (id: number) => boolean): boolean {
  let count = 0;
  for (const id of voters) if (has(id)) count += 1;
  return 2 * count > voters.length;
}

/** The highest number that a majority of the voters has reached, or -Infinity if there is none. */
function reachedByMajority(set: VoterSet, reachedBy: (id: number) => number | undefined): number {
  let highest = Number.NEGATIVE_INFINITY;
  for (const id of set.voters) {
    const value = reachedBy(id) ?? highest;
    if (value > highest && isMajority(set, (other) => (reachedBy(other) ?? highest) >= value)) highest = value;
  }
  return highest;
}

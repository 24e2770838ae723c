/**
 * The members of a node's groups beside the protocol: who comes in the place of whom, what operators ask for, how many vote,
 * whether the configuration lists the same replicas, and whether this one is still meant.
 */

import type { Logger } from '../../common/logger.js';
import type { BootstrapDriver } from '../bootstrap/driver.js';
import type { Incarnation } from '../bootstrap/node_report.js';
import { initialConfigurationOf } from '../checkpoint/members_format.js';
import { checkReplicaCount, replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { MembersChange } from '../core/types.js';
import type { LocalGroups } from '../driver/recovery.js';
import type { Replica } from '../replicated_log.js';
import { Succession } from './auto_replace.js';
import { configurationMismatch } from './config_drift.js';
import { Placement, type ReconfigureOutcome, type TargetRole } from './reconfigure.js';

export interface MembershipParts {
  /** Place of this replica. */
  readonly replica: number;
  /** Those of the configuration. */
  readonly replicas: readonly Replica[];
  /** The addresses of the others are these now. */
  readonly setAddresses: (replicas: readonly Replica[]) => void;
  /** Whether this replica may lead, in all groups. */
  readonly setMayLead: (allowed: boolean) => void;
  readonly restored: LocalGroups;
  readonly bootstrap: BootstrapDriver;
  readonly logger: Logger;
  readonly monotonic_ms: () => number;
  /** Resolves once the change is chosen. Rejects with PhxError. */
  readonly changeMembers: (group: number, change: MembersChange) => Promise<unknown>;
  readonly atEndOfTurn: (run: () => void) => void;
  /** Lets others lead what this replica leads. */
  readonly transferLeadership: () => Promise<number>;
}

export class Membership {
  readonly #parts: MembershipParts;
  readonly #succession: Succession;
  readonly #placement: Placement;
  readonly #own: Replica | undefined;
  #replicas: readonly Replica[];
  /** All that were configured in this run of the process, by place. */
  readonly #known = new Map<number, Replica>();
  /** The configuration was without this replica once; and whether it has it now. */
  #was_unlisted = false;
  #is_meant = true;
  /** By group: the configurations that were last looked at. */
  readonly #seen: (readonly Configuration[])[] = [];
  /** Births that joined when it was last looked. */
  #joining = '';

  constructor(parts: MembershipParts) {
    this.#parts = parts;
    this.#replicas = parts.replicas;
    this.#know(parts.replicas);
    this.#own = parts.replicas.find(({ id }) => id === parts.replica);
    const {
      replica: place,
      restored,
      bootstrap,
      logger,
      monotonic_ms,
      changeMembers: change,
      transferLeadership: handOver,
    } = parts;
    const { groups } = restored;
    const joiners = () => bootstrap.joiners;
    this.#succession = new Succession({ groups, joiners, logger, change });
    this.#placement = new Placement({
      isConfigured: (id) => this.isConfigured(id),
      isConnected: (id) => bootstrap.isConnected(id),
      place,
      groups,
      joiners,
      logger,
      monotonic_ms,
      change,
      handOver,
    });
    this.#heedVoters();
  }

  /** To be called often: brings on whoever joins. */
  tick(): void {
    const { bootstrap, restored, monotonic_ms } = this.#parts;
    if (!bootstrap.joining) {
      this.#succession.tick(monotonic_ms());
      return;
    }
    // First how many have to welcome it: it may become a voter by what its groups say now.
    this.#heedVoters();
    bootstrap.heedMembers(restored.groups);
  }

  /** To be called now and then: heeds who votes, and what the configuration says. */
  watch(): void {
    this.#heedVoters();
    this.#was_unlisted ||= !this.is_listed;
    // Again and again: a group that waits for its state hears of it only afterwards.
    if (this.#was_unlisted) this.#parts.setMayLead(this.is_listed);
  }

  /** See `Placement.bring`. */
  reconfigure(place: number, wanted: TargetRole): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    return this.#placement.bring(place, wanted);
  }

  /** The cluster exists: its groups begin with those that founded it, whatever is configured now. */
  onBootstrapped(founders: number): void {
    const { restored } = this.#parts;
    if (founders !== restored.initial_member_count)
      restored.resetInitialMembers(initialConfigurationOf(founders, this.#replicas));
  }

  /** The newest members of each group, as far as this replica knows. */
  get newest(): readonly Configuration[] {
    return this.#parts.restored.groups.flatMap(({ configurations }) => configurations.slice(-1));
  }

  /** Where the configuration lists other replicas than the groups have, for people; empty if it does not. */
  get config_drift(): string {
    const own = this.is_listed ? '' : 'this replica is not in the configuration, so it does not lead';
    return [own, configurationMismatch(this.newest, this.#replicas)].filter((text) => text !== '').join('; ');
  }

  /** The replicas of the configuration. */
  get replicas(): readonly Replica[] {
    return this.#replicas;
  }

  /**
   * Where to find whom: the configured replicas, and members that the configuration lacks, where they were last. These go on voting
   * until an operator removes them.
   */
  get address_book(): readonly Replica[] {
    const book = new Map(this.#replicas.map((replica) => [replica.id, replica]));
    for (const { id, host, port } of this.newest.flatMap(({ members }) => members)) {
      const place = replicaNumberOf(id);
      const known = this.#known.get(place) ?? { id: place, host, paxos_port: port };
      if (!book.has(place) && known.host !== '') book.set(place, known);
    }
    return [...book.values()];
  }

  /** Whether the configuration has a replica at a place: any other one is not to lead. */
  isConfigured(place: number): boolean {
    return this.#replicas.some(({ id }) => id === place);
  }

  /** Whether the configuration has this replica, at its address. */
  get is_listed(): boolean {
    const { replica: place } = this.#parts;
    const listed = this.#replicas.find(({ id }) => id === place);
    return this.#is_meant && listed?.host === this.#own?.host && listed?.paxos_port === this.#own?.paxos_port;
  }

  /**
   * The configuration has these replicas now, at these addresses. Who is a member does not change by that; one that clients do
   * not find there leads no more. `is_meant` false: so does this one, though it keeps to what it knew of the others. Throws CONFIG for
   * more than a store can have.
   */
  configure(replicas: readonly Replica[], is_meant = true): void {
    checkReplicaCount(replicas.length);
    this.#replicas = replicas;
    this.#is_meant = is_meant;
    this.#parts.bootstrap.configure(replicas);
    this.#know(replicas);
    this.#parts.setAddresses(this.address_book);
  }

  /** Places that replicas have which join this cluster and are connected. */
  get joining_replicas(): readonly number[] {
    return this.#parts.bootstrap.joiners.map(({ replica }) => replica.id);
  }

  /**
   * A group goes on without this replica. It takes another birth and gives up all of its votes: at once if another one has its
   * place there, or if it slept through what happened; where an operator removes it group by group, it votes in the others to the
   * last.
   */
  onRemovedFrom(group: number): void {
    const { restored, replica: place, bootstrap, atEndOfTurn } = this.#parts;
    const isNamed = ({ configurations }: { configurations: readonly Configuration[] }): boolean =>
      configurations.at(-1)?.members.some(({ id }) => replicaNumberOf(id) === place) ?? false;
    if (!isNamed(restored.at(group)) && !restored.groups.every((core) => core.removed)) return;
    const { birth } = bootstrap;
    // Not in the midst of a step of a group.
    atEndOfTurn(() => bootstrap.replaced(birth));
  }

  #know(replicas: readonly Replica[]): void {
    for (const replica of replicas) this.#known.set(replica.id, replica);
  }

  #heedVoters(): void {
    const { restored, bootstrap } = this.#parts;
    const { groups } = restored;
    const joining = new Set(bootstrap.joiners.map(({ birth }) => birth));
    const text = [...joining].join();
    if (text === this.#joining && groups.every(({ configurations }, group) => this.#seen[group] === configurations))
      return;
    this.#joining = text;
    groups.forEach(({ configurations }, group) => {
      this.#seen[group] = configurations;
    });
    this.#parts.bootstrap.heedVoters(votersOfAll(this.newest, joining));
  }
}

/**
 * How many places have a vote. One that comes votes only once it is a voter of all groups and knows it; `joining` are those that say
 * that they have none. Nobody must wait for their word: it does not count yet, and they may wait for whoever waits.
 */
export function votersOfAll(configurations: readonly Configuration[], joining: ReadonlySet<Incarnation>): number {
  const voting = configurations.map(({ members }) => {
    const voters = members.filter(({ role, birth }) => role === 'voter' && !joining.has(birth));
    return new Set(voters.map(({ id }) => replicaNumberOf(id)));
  });
  const [first = new Set<number>(), ...others] = voting;
  return [...first].filter((place) => others.every((places) => places.has(place))).length;
}

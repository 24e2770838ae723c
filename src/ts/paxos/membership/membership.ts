/**
 * This folder decides which membership changes to propose; the Paxos core commits them. `auto_replace.ts` replaces
 * members that lost their data, and `reconfigure.ts` handles operator requests. In this folder, "configured" refers to
 * the replica list in the config file, and a `Configuration` is the member list that a Paxos group has chosen.
 */

import type { Logger } from '../../common/diagnostics/logger.js';
import type { BootstrapDriver } from '../bootstrap/driver.js';
import type { Incarnation } from '../bootstrap/node_report.js';
import { initialConfigurationOf } from '../checkpoint/members_format.js';
import { checkReplicaCount, membersOfReplica, replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { MembersChange } from '../core/types.js';
import type { LocalGroups } from '../driver/recovery.js';
import { lostMajorityReason } from '../lost_majority.js';
import type { Replica } from '../replicated_log.js';
import { AutoReplacer } from './auto_replace.js';
import { type ReconfigureOptions, type ReconfigureOutcome, Reconfigurer, type TargetRole } from './reconfigure.js';

interface MembershipOptions {
  /** This replica's number. */
  readonly replica: number;
  /** The configured replicas at startup. */
  readonly replicas: readonly Replica[];
  /** Passes changed peer addresses to the transport. */
  readonly setAddresses: (replicas: readonly Replica[]) => void;
  /** Allows or forbids this replica to lead, in all Paxos groups. */
  readonly setMayLead: (allowed: boolean) => void;
  readonly restored: LocalGroups;
  readonly bootstrap: BootstrapDriver;
  readonly logger: Logger;
  readonly monotonic_ms: () => number;
  /** Proposes a change and resolves once it is chosen. Rejects with a PhxError. */
  readonly changeMembers: (group: number, change: MembersChange) => Promise<unknown>;
  readonly atEndOfTurn: (run: () => void) => void;
  /** Transfers every leadership of this replica to a peer. Resolves to the number of transferred groups. */
  readonly transferLeadership: () => Promise<number>;
}

/** Manages the members of all Paxos groups of a node, and compares them with the configured replicas. */
export class Membership {
  readonly #options: MembershipOptions;
  readonly #replacer: AutoReplacer;
  readonly #reconfigurer: Reconfigurer;
  /** This replica's configured address at startup. */
  readonly #own_address: Replica | undefined;
  #replicas: readonly Replica[];
  /** The latest address of every replica that was configured since startup, by replica number. */
  readonly #known_addresses = new Map<number, Replica>();
  /** Whether `is_listed` has been false at any time since startup. */
  #was_unlisted = false;
  #includes_self = true;
  #keeps_votes = false;
  /** The inputs of the last voter count, kept to skip a recount when nothing has changed. */
  #counted_configurations: readonly (readonly Configuration[])[] = [];
  #counted_joiners = '';

  constructor(options: MembershipOptions) {
    const { replica, replicas, restored, bootstrap, logger, monotonic_ms, changeMembers, transferLeadership } = options;
    this.#options = options;
    this.#replicas = replicas;
    this.#rememberAddresses(replicas);
    this.#own_address = replicas.find(({ id }) => id === replica);
    const { groups } = restored;
    const joiners = () => bootstrap.joiners;
    this.#replacer = new AutoReplacer({ groups, joiners, logger, changeMembers });
    this.#reconfigurer = new Reconfigurer({
      isConfigured: (id) => this.isConfigured(id),
      isConnected: (id) => bootstrap.isConnected(id),
      replica,
      groups,
      joiners,
      logger,
      monotonic_ms,
      changeMembers,
      transferLeadership,
    });
    this.#updateVoterCount();
  }

  /** Advances the join of this replica or of its peers. The node calls this on every tick. */
  tick(): void {
    const { bootstrap, restored, monotonic_ms } = this.#options;
    if (!bootstrap.joining) {
      this.#replacer.tick(monotonic_ms());
      return;
    }
    // Update the quorum first, because the join progress may make this replica a voter immediately.
    this.#updateVoterCount();
    bootstrap.updateJoinProgress(restored.groups);
  }

  /** Updates the voter count and this replica's permission to lead. The node calls this periodically. */
  watch(): void {
    this.#updateVoterCount();
    this.#was_unlisted ||= !this.is_listed;
    // Send the permission again on every call, because a group drops that input while it is suspended to install a
    // checkpoint.
    if (this.#was_unlisted) this.#options.setMayLead(this.is_listed);
  }

  /** Moves a replica one step towards a role, in each group that this replica leads. See `Reconfigurer`. */
  reconfigure(
    replica: number,
    target: TargetRole,
    options?: ReconfigureOptions,
  ): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    return this.#reconfigurer.reconfigure(replica, target, options);
  }

  /**
   * Tells this replica that it is being removed. It then votes until the last Paxos group has removed it, even if it
   * missed the change in one group. That is safe, because it has forgotten nothing.
   */
  keepVotes(): void {
    this.#keeps_votes = true;
  }

  /** Resets the Paxos groups if the cluster turns out to have a different number of initial members than assumed. */
  onBootstrapped(initial_member_count: number): void {
    const { restored } = this.#options;
    if (initial_member_count !== restored.initial_member_count)
      restored.resetInitialMembers(initialConfigurationOf(initial_member_count, this.#replicas));
  }

  /** The latest configuration of each Paxos group that this replica knows. */
  get newest(): readonly Configuration[] {
    return this.#options.restored.groups.flatMap(({ configurations }) => configurations.slice(-1));
  }

  /** Tells an operator how the configured replicas differ from the members of the groups. Empty if they match. */
  get config_drift(): string {
    const own = this.is_listed ? '' : 'this node is not in the configuration, so it does not lead';
    return [own, describeConfigDrift(this.newest, this.#replicas)].filter((text) => text !== '').join('; ');
  }

  /** The configured replicas. */
  get replicas(): readonly Replica[] {
    return this.#replicas;
  }

  /**
   * The replicas to connect to: all configured ones, plus unconfigured members at their last known address. Such
   * members keep voting until an operator removes them.
   */
  get address_book(): readonly Replica[] {
    const book = new Map(this.#replicas.map((replica) => [replica.id, replica]));
    for (const { id, host, port } of this.newest.flatMap(({ members }) => members)) {
      const replica = replicaNumberOf(id);
      const address = this.#known_addresses.get(replica) ?? { id: replica, host, paxos_port: port };
      if (!book.has(replica) && address.host !== '') book.set(replica, address);
    }
    return [...book.values()];
  }

  /** Whether a replica number is configured. An unconfigured replica must not lead, since clients cannot find it. */
  isConfigured(replica: number): boolean {
    return this.#replicas.some(({ id }) => id === replica);
  }

  /** Whether this replica is still configured at the address that it started with. */
  get is_listed(): boolean {
    const listed = this.#replicas.find(({ id }) => id === this.#options.replica);
    const own = this.#own_address;
    return this.#includes_self && listed?.host === own?.host && listed?.paxos_port === own?.paxos_port;
  }

  /**
   * Applies a reloaded replica list. This changes addresses and the permission to lead, but never the members. If the
   * new config omits this replica, the caller may pass the previous list and `includes_self = false`. Throws CONFIG if
   * there are too many replicas.
   */
  configure(replicas: readonly Replica[], includes_self = true): void {
    checkReplicaCount(replicas.length);
    this.#replicas = replicas;
    this.#includes_self = includes_self;
    this.#options.bootstrap.configure(replicas);
    this.#rememberAddresses(replicas);
    this.#options.setAddresses(this.address_book);
  }

  /** The replica numbers of the connected peers that are joining the cluster. */
  get joining_replicas(): readonly number[] {
    return this.#options.bootstrap.joiners.map(({ replica }) => replica.id);
  }

  /** Explains why one of the Paxos groups without a leader can never elect one. Empty if no such group is known. */
  lostMajority(isLeaderless: (group: number) => boolean): string {
    const { bootstrap, replica } = this.#options;
    const joining = new Map(bootstrap.joiners.map((joiner) => [joiner.replica.id, joiner.incarnation]));
    if (bootstrap.joining) joining.set(replica, bootstrap.incarnation);
    if (joining.size === 0) return '';
    // A joining replica replays old configurations, which may have had fewer voters.
    const voters_min = bootstrap.joining ? this.#replicas.length : 0;
    const leaderless = this.newest.filter((_, group) => isLeaderless(group));
    return leaderless.map((newest) => lostMajorityReason(newest, joining, voters_min)).find(Boolean) ?? '';
  }

  /**
   * Handles this replica's removal from one Paxos group. If the group's latest known configuration still has this
   * replica number, the replica was replaced or missed the change, and gives up all its votes immediately. Otherwise an
   * operator is removing it group by group, and it keeps voting until the last group has removed it.
   */
  onRemovedFrom(group: number): void {
    const { restored, replica, bootstrap, atEndOfTurn } = this.#options;
    const still_has_member = membersOfReplica(restored.at(group).configurations.at(-1), replica).length > 0;
    if ((this.#keeps_votes || !still_has_member) && !restored.groups.every((core) => core.removed)) return;
    const { incarnation } = bootstrap;
    // Deferred, because this runs inside a step of the group, and giving up the vote steps all groups.
    atEndOfTurn(() => bootstrap.onReplaced(incarnation));
  }

  #rememberAddresses(replicas: readonly Replica[]): void {
    for (const replica of replicas) this.#known_addresses.set(replica.id, replica);
  }

  #updateVoterCount(): void {
    const { restored, bootstrap } = this.#options;
    const { groups } = restored;
    const joining = new Set(bootstrap.joiners.map(({ incarnation }) => incarnation));
    const joiners = [...joining].join();
    const counted = this.#counted_configurations;
    if (joiners === this.#counted_joiners && groups.every((core, group) => counted[group] === core.configurations))
      return;
    this.#counted_joiners = joiners;
    this.#counted_configurations = groups.map(({ configurations }) => configurations);
    bootstrap.setVoterCount(countVoters(this.newest, joining));
  }
}

/**
 * Counts the replicas that are voters in every Paxos group, except for incarnations that still report being `joining`.
 * Before a replica votes, enough peers to make a majority of this count (with the replica itself) must confirm that its
 * data folder is not stale. A joiner cannot give that confirmation yet and needs it too, so counting joiners could
 * cause a deadlock.
 */
export function countVoters(configurations: readonly Configuration[], joining: ReadonlySet<Incarnation>): number {
  const [first = new Set<number>(), ...others] = configurations.map(({ members }) => {
    const voters = members.filter((member) => member.role === 'voter' && !joining.has(member.incarnation));
    return new Set(voters.map(({ id }) => replicaNumberOf(id)));
  });
  return [...first].filter((replica) => others.every((voters) => voters.has(replica))).length;
}

/** Describes how the configured replicas differ from the latest members of the Paxos groups. Empty if they match. */
export function describeConfigDrift(newest: readonly Configuration[], replicas: readonly Replica[]): string {
  const configured = new Set(replicas.map(({ id }) => id));
  /** The number of groups in which each replica has a member. */
  const counts = new Map<number, number>();
  for (const { members } of newest) {
    for (const replica of new Set(members.map(({ id }) => replicaNumberOf(id))))
      counts.set(replica, (counts.get(replica) ?? 0) + 1);
  }
  const unlisted = [...counts.keys()].filter((replica) => !configured.has(replica));
  const absent = [...configured].filter((replica) => !counts.has(replica));
  const partial = [...counts].filter(([replica, groups]) => configured.has(replica) && groups < newest.length);
  return [
    ...unlisted.map((replica) => `node ${replica} is a member, but is not in the configuration`),
    ...absent.map((replica) => `node ${replica} is in the configuration, but is not a member of any Paxos group`),
    ...partial.map(
      ([replica, groups]) => `node ${replica} is a member of only ${groups} of ${newest.length} Paxos groups`,
    ),
  ].join('; ');
}

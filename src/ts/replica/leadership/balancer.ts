/**
 * This folder decides which replica should lead each Paxos group, moves leadership there, and reports who leads.
 */

import type { Logger } from '../../common/diagnostics/logger.js';
import type { LeaderTransfers } from '../../paxos/driver/leader_transfers.js';
import type { PeerRouter } from '../../paxos/driver/router.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { MastershipRules } from './preferred_leader.js';

/**
 * After a transfer, a Paxos group is not transferred again for a cooldown period. The cooldown doubles each time the
 * group's leadership soon comes back to this replica, up to this many balancing intervals.
 */
const INTERVALS_MAX = 64;

/**
 * The reason for a leadership transfer, used as a metric label. `home`: the target is a more preferred leader. `rate`:
 * this replica leads more than `MastershipRules.groups_max` groups. `disk_full`: this replica's disk is full. `link`: the
 * target reaches a peer that this replica cannot reach. `slow_disk`: the target's disk is much faster.
 */
export type TransferReason = 'home' | 'rate' | 'disk_full' | 'link' | 'slow_disk';

/** The reasons for which a replica gives up all its groups. */
type DiskProblem = 'disk_full' | 'slow_disk';

/** Options of `LeaderBalancer`. */
export interface LeaderBalancerOptions {
  readonly log: Pick<ReplicatedLog, 'self' | 'groups' | 'mastership'> & {
    readonly router: Pick<PeerRouter, 'isDiskFull'>;
  };
  readonly leader_transfers: Pick<LeaderTransfers, 'successors' | 'transfer'>;
  readonly rules: () => MastershipRules;
  /** Whether a replica lags, has a slow disk or misses a peer. It then receives groups only from a full disk. */
  readonly isUnfit: (replica: number) => Promise<boolean>;
  /** While this replica's disk is slow: the peers that should lead instead. Otherwise empty. */
  readonly fasterPeers: () => readonly number[];
  /** Monotonic clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
  /** Called after each transfer attempt. */
  readonly onTransfer: (reason: TransferReason, done: boolean) => void;
}

interface Move {
  readonly group: number;
  readonly replica: number;
  readonly reason: TransferReason;
}

/** The time of a group's last transfer attempt, and how long to wait before the next one. */
interface Cooldown {
  readonly at_ms: number;
  readonly wait_ms: number;
}

/**
 * Transfers the Paxos groups that this replica leads to their preferred leaders, which restores the spread of groups
 * after a failure. A replica gives groups away but never takes one.
 *
 * A target must have been eligible (responsive and nearly caught up) for a whole balancing interval. A replica with a
 * full or slow disk transfers all its groups and receives none. Call `poll` about once a second.
 */
export class LeaderBalancer {
  readonly #options: LeaderBalancerOptions;
  /** By replica number: since when the replica has been an eligible target in every group that this replica leads. */
  readonly #eligible_since_ms = new Map<number, number>();
  readonly #cooldowns = new Map<number, Cooldown>();
  /** By group: since when this replica has led it. */
  readonly #led_since_ms = new Map<number, number>();
  /** By replica number: when the replica last reported a full disk. */
  readonly #full_at_ms = new Map<number, number>();
  /** By group: the last transfer attempt that was caused by a full or slow local disk. */
  readonly #evacuated_at_ms = new Map<number, number>();
  /** By replica number: the answers of `isUnfit` in the current round. */
  readonly #unfit = new Map<number, boolean>();
  #round_at_ms: number;
  #round: Promise<void> | null = null;
  #closed = false;

  constructor(options: LeaderBalancerOptions) {
    this.#options = options;
    this.#round_at_ms = options.now_ms();
  }

  /** Updates the peers' eligibility and, once per interval, runs a round of transfers. Resolves after the round. */
  async poll(): Promise<void> {
    if (this.#closed || this.#round !== null) return;
    const { log, now_ms, rules, fasterPeers } = this.#options;
    const led = this.#ledHere();
    this.#trackEligibility(led);
    this.#trackLedGroups(led);
    // A master with a full disk refuses Adds, and one with a slow disk delays them, so neither waits for the interval.
    const problem = log.router.isDiskFull('self') ? 'disk_full' : fasterPeers().length > 0 ? 'slow_disk' : null;
    if (problem === null && now_ms() - this.#round_at_ms < rules().interval_ms) return;
    this.#round_at_ms = now_ms();
    this.#unfit.clear();
    this.#round = problem === null ? this.#rebalance(led) : this.#evacuate(led, problem);
    try {
      await this.#round;
    } finally {
      this.#round = null;
    }
  }

  /** Starts no more transfers, and resolves when none is in flight. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#round;
  }

  #ledHere(): number[] {
    const { log } = this.#options;
    const groups = Array.from({ length: log.groups }, (_, group) => group);
    return groups.filter((group) => log.mastership(group).role === 'master');
  }

  #trackEligibility(led: readonly number[]): void {
    const now_ms = this.#options.now_ms();
    const all = led.flatMap((group) => this.#options.leader_transfers.successors(group));
    const full = all.map(({ replica }) => replica).filter((replica) => this.#options.log.router.isDiskFull(replica));
    for (const replica of full) this.#full_at_ms.set(replica, now_ms);
    const ineligible = new Set([
      ...full,
      ...all.filter(({ is_eligible }) => !is_eligible).map(({ replica }) => replica),
    ]);
    const eligible = new Set(all.map(({ replica }) => replica).filter((replica) => !ineligible.has(replica)));
    for (const replica of [...this.#eligible_since_ms.keys()])
      if (!eligible.has(replica)) this.#eligible_since_ms.delete(replica);
    for (const replica of eligible)
      if (!this.#eligible_since_ms.has(replica)) this.#eligible_since_ms.set(replica, now_ms);
  }

  #trackLedGroups(led: readonly number[]): void {
    const now_ms = this.#options.now_ms();
    for (const group of [...this.#led_since_ms.keys()]) if (!led.includes(group)) this.#led_since_ms.delete(group);
    for (const group of led) if (!this.#led_since_ms.has(group)) this.#led_since_ms.set(group, now_ms);
  }

  /** Transfers run one at a time, so that only one group is paused at once. */
  async #rebalance(led: readonly number[]): Promise<void> {
    const counts = this.#countLed();
    const done = new Map<number, number[]>();
    for (const group of led) await this.#transfer(this.#toPreferred(group, counts), counts, done);
    // Transfer the groups beyond `groups_max`, highest group number first. Groups whose preferred leader is this
    // replica go last.
    for (const is_preferred of [false, true]) {
      for (const group of [...led].reverse()) {
        if (this.#isPreferredLeader(group) === is_preferred)
          await this.#transfer(this.#surplus(group, counts), counts, done);
      }
    }
    this.#report(done, 'balance');
  }

  async #evacuate(led: readonly number[], problem: DiskProblem): Promise<void> {
    if (problem === 'slow_disk' && led.length > 0) {
      // Ask first, so that an unfit peer does not keep the groups from the next best one.
      await Promise.all(this.#options.fasterPeers().map((replica) => this.#isUnfit({ replica, reason: problem })));
    }
    const counts = this.#countLed();
    const done = new Map<number, number[]>();
    for (const group of led) await this.#transfer(this.#toSoundDisk(group, problem, counts), counts, done);
    this.#report(done, problem);
  }

  #report(done: ReadonlyMap<number, readonly number[]>, reason: 'balance' | DiskProblem): void {
    for (const [replica, groups] of done) {
      this.#options.logger.info({ groups: groups.toSorted((a, b) => a - b), replica, reason }, 'rebalanced leadership');
    }
  }

  /**
   * Picks the best replica without the problem, even if it already leads `groups_max` groups. To prevent flapping, a
   * replica that was full within the last interval is skipped, and each group is tried once per interval.
   */
  #toSoundDisk(group: number, reason: DiskProblem, counts: ReadonlyMap<number, number>): Move | null {
    const { log, leader_transfers, rules, now_ms, fasterPeers } = this.#options;
    const { rank, interval_ms } = rules();
    const isRecent = (at_ms: number | undefined): boolean => at_ms !== undefined && now_ms() - at_ms < interval_ms;
    if (log.mastership(group).role !== 'master' || isRecent(this.#evacuated_at_ms.get(group))) return null;
    const ledBy = (replica: number): number => counts.get(replica) ?? 0;
    const [replica] = leader_transfers
      .successors(group)
      .filter(
        ({ replica, is_eligible }) =>
          is_eligible && !log.router.isDiskFull(replica) && !isRecent(this.#full_at_ms.get(replica)),
      )
      .map(({ replica }) => replica)
      .filter((replica) => reason === 'disk_full' || (fasterPeers().includes(replica) && !this.#unfit.get(replica)))
      .sort((a, b) => rank(group, a) - rank(group, b) || ledBy(a) - ledBy(b) || a - b);
    return replica === undefined ? null : { group, replica, reason };
  }

  async #transfer(move: Move | null, counts: Map<number, number>, done: Map<number, number[]>): Promise<void> {
    if (move === null || this.#closed || (await this.#isUnfit(move)) || this.#closed) return;
    const { group, replica, reason } = move;
    const { log, leader_transfers, now_ms, onTransfer } = this.#options;
    if (reason === 'disk_full' || reason === 'slow_disk') this.#evacuated_at_ms.set(group, now_ms());
    else this.#startCooldown(group, now_ms());
    const transferred = await leader_transfers.transfer(group, replica);
    onTransfer(reason, transferred);
    if (!transferred) return;
    counts.set(log.self, (counts.get(log.self) ?? 0) - 1);
    counts.set(replica, (counts.get(replica) ?? 0) + 1);
    done.set(replica, [...(done.get(replica) ?? []), group]);
  }

  async #isUnfit({ replica, reason }: Omit<Move, 'group'>): Promise<boolean> {
    if (reason === 'disk_full') return false;
    const is_unfit = this.#unfit.get(replica) ?? (await this.#options.isUnfit(replica));
    this.#unfit.set(replica, is_unfit);
    return is_unfit;
  }

  /** Picks a replica that ranks better than this one as the group's leader. */
  #toPreferred(group: number, counts: ReadonlyMap<number, number>): Move | null {
    const { log, rules } = this.#options;
    const { rank } = rules();
    const here = rank(group, log.self);
    return this.#moveTo(group, 'home', counts, (replica) => rank(group, replica) < here);
  }

  #surplus(group: number, counts: ReadonlyMap<number, number>): Move | null {
    const { log, rules } = this.#options;
    if ((counts.get(log.self) ?? 0) <= rules().groups_max) return null;
    return this.#moveTo(group, 'rate', counts, () => true);
  }

  /**
   * Picks the best-ranked replica that passes `isWanted`, has been eligible for an interval, and leads fewer than
   * `groups_max` groups.
   */
  #moveTo(
    group: number,
    reason: TransferReason,
    counts: ReadonlyMap<number, number>,
    isWanted: (replica: number) => boolean,
  ): Move | null {
    const { log, leader_transfers, rules, now_ms } = this.#options;
    const { rank, groups_max, interval_ms } = rules();
    const last = this.#cooldowns.get(group);
    if (log.mastership(group).role !== 'master') return null;
    if (last !== undefined && now_ms() - last.at_ms < last.wait_ms) return null;
    // Keep a newly received group for an interval, because its previous leader may be shutting down.
    const led_for_ms = now_ms() - (this.#led_since_ms.get(group) ?? now_ms());
    if (led_for_ms < interval_ms) return null;
    const ledBy = (replica: number): number => counts.get(replica) ?? 0;
    const replicas = leader_transfers
      .successors(group)
      .filter(
        ({ replica, is_eligible }) =>
          is_eligible && this.#eligibleForMs(replica) >= interval_ms && ledBy(replica) < groups_max,
      )
      .map(({ replica }) => replica)
      .filter(isWanted)
      .sort((a, b) => rank(group, a) - rank(group, b) || ledBy(a) - ledBy(b) || a - b);
    const [replica] = replicas;
    return replica === undefined ? null : { group, replica, reason };
  }

  #isPreferredLeader(group: number): boolean {
    return this.#options.rules().rank(group, this.#options.log.self) === 0;
  }

  #eligibleForMs(replica: number): number {
    const since_ms = this.#eligible_since_ms.get(replica);
    return since_ms === undefined ? Number.NEGATIVE_INFINITY : this.#options.now_ms() - since_ms;
  }

  #countLed(): Map<number, number> {
    const { log } = this.#options;
    const counts = new Map<number, number>();
    for (let group = 0; group < log.groups; group += 1) {
      const mastership = log.mastership(group);
      if (mastership.role === 'unknown') continue;
      const replica = mastership.role === 'master' ? log.self : mastership.master;
      counts.set(replica, (counts.get(replica) ?? 0) + 1);
    }
    return counts;
  }

  /** Starts the group's cooldown. The cooldown doubles if the group needs another transfer soon after its last one. */
  #startCooldown(group: number, at_ms: number): void {
    const { interval_ms } = this.#options.rules();
    const before = this.#cooldowns.get(group);
    const again = before !== undefined && at_ms - before.at_ms < 4 * before.wait_ms;
    const wait_ms = again ? Math.min(2 * before.wait_ms, INTERVALS_MAX * interval_ms) : interval_ms;
    this.#cooldowns.set(group, { at_ms, wait_ms });
  }
}

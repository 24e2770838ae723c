/**
 * Brings the leadership of Paxos groups home. Who leads a group gives it to a replica where it is better placed, as soon as
 * that one has been fit for a while: so after a failure the groups are spread as before, and no client notices more than a
 * redirection. Nobody takes a group away from another replica.
 *
 * A replica whose disk is full hands all its groups to replicas with space, and is handed none.
 */

import type { Logger } from '../../common/logger.js';
import type { LeaderTransfers } from '../../paxos/driver/leader_transfers.js';
import type { PeerRouter } from '../../paxos/driver/router.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { groupList } from './master_watch.js';
import type { MastershipRules } from './preferred_leader.js';

/** Each time that a group comes back, it stays twice as long; at most so many times the usual interval. */
const INTERVALS_MAX = 64;

/** Why a group is handed over: a better place, too many groups here, the process around the server wants it, or a full disk. */
export type HandOverReason = 'home' | 'rate' | 'hook' | 'disk_full';

export interface MastershipKeeperParts {
  readonly log: Pick<ReplicatedLog, 'self' | 'groups' | 'mastership'> & {
    readonly router: Pick<PeerRouter, 'isDiskFull'>;
  };
  readonly leader_transfers: Pick<LeaderTransfers, 'successors' | 'transfer'>;
  readonly rules: () => MastershipRules;
  /** Whether this replica should not lead the group, for reasons of its owner. */
  readonly shouldDrop: (group: number) => boolean;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  readonly logger: Logger;
  /** A hand-over was tried. */
  readonly onHandOver: (reason: HandOverReason, done: boolean) => void;
}

interface Move {
  readonly group: number;
  readonly place: number;
  readonly reason: HandOverReason;
}

/** When a group was last handed over from here, and how long it is left alone if it is here again. */
interface Handed {
  readonly at_ms: number;
  readonly wait_ms: number;
}

/** See the head of this file. Who owns it calls `look` every second or so. */
export class MastershipKeeper {
  readonly #parts: MastershipKeeperParts;
  /** By place: since when it is fit in every group that this replica leads. */
  readonly #fit_since_ms = new Map<number, number>();
  readonly #handed = new Map<number, Handed>();
  /** By group that this replica leads: since when. */
  readonly #led_since_ms = new Map<number, number>();
  /** When each other replica last reported a full disk, by place. */
  readonly #full_at_ms = new Map<number, number>();
  /** When each group was last handed over because the disk here is full. */
  readonly #evacuated_at_ms = new Map<number, number>();
  #round_at_ms: number;
  #round: Promise<void> | null = null;
  #closed = false;

  constructor(parts: MastershipKeeperParts) {
    this.#parts = parts;
    this.#round_at_ms = parts.now_ms();
  }

  /** Looks who is fit; once an interval hands over what is better placed elsewhere. Resolves when that is done. */
  async look(): Promise<void> {
    if (this.#closed || this.#round !== null) return;
    const { log, now_ms, rules } = this.#parts;
    const led = this.#ledHere();
    this.#watchFitness(led);
    this.#watchLed(led);
    // A master with a full disk refuses Adds, so it does not wait for the interval.
    const is_full = log.router.isDiskFull('self');
    if (!is_full && now_ms() - this.#round_at_ms < rules().interval_ms) return;
    this.#round_at_ms = now_ms();
    this.#round = is_full ? this.#evacuate(led) : this.#hand(led);
    try {
      await this.#round;
    } finally {
      this.#round = null;
    }
  }

  /** Begins no further hand-over; resolves when none is under way. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#round;
  }

  #ledHere(): number[] {
    const { log } = this.#parts;
    const groups = Array.from({ length: log.groups }, (_, group) => group);
    return groups.filter((group) => log.mastership(group).role === 'master');
  }

  #watchFitness(led: readonly number[]): void {
    const now_ms = this.#parts.now_ms();
    const all = led.flatMap((group) => this.#parts.leader_transfers.successors(group));
    const full = all.map(({ replica: place }) => place).filter((place) => this.#parts.log.router.isDiskFull(place));
    for (const place of full) this.#full_at_ms.set(place, now_ms);
    const unfit = new Set([
      ...full,
      ...all.filter(({ is_eligible }) => !is_eligible).map(({ replica: place }) => place),
    ]);
    const fit = new Set(all.map(({ replica: place }) => place).filter((place) => !unfit.has(place)));
    for (const place of [...this.#fit_since_ms.keys()]) if (!fit.has(place)) this.#fit_since_ms.delete(place);
    for (const place of fit) if (!this.#fit_since_ms.has(place)) this.#fit_since_ms.set(place, now_ms);
  }

  #watchLed(led: readonly number[]): void {
    const now_ms = this.#parts.now_ms();
    for (const group of [...this.#led_since_ms.keys()]) if (!led.includes(group)) this.#led_since_ms.delete(group);
    for (const group of led) if (!this.#led_since_ms.has(group)) this.#led_since_ms.set(group, now_ms);
  }

  /** One after the other: only one group at a time has a pause. */
  async #hand(led: readonly number[]): Promise<void> {
    const counts = this.#countLed();
    const done = new Map<number, number[]>();
    // Those that have to go because there are too many are the last ones, as few as possible of those that are at home here.
    for (const group of led) await this.#handOne(this.#better(group, counts), counts, done);
    for (const atHome of [false, true]) {
      for (const group of [...led].reverse()) {
        if (this.#isHome(group) === atHome) await this.#handOne(this.#surplus(group, counts), counts, done);
      }
    }
    this.#report(done, '');
  }

  async #evacuate(led: readonly number[]): Promise<void> {
    const counts = this.#countLed();
    const done = new Map<number, number[]>();
    for (const group of led) await this.#handOne(this.#toFreeDisk(group, counts), counts, done);
    this.#report(done, ', because the disk of this replica is full');
  }

  #report(done: ReadonlyMap<number, readonly number[]>, cause: string): void {
    for (const [place, groups] of done) {
      const which = groupList([...groups].sort((a, b) => a - b));
      this.#parts.logger.info(`mastership: handed ${which} to replica ${place}${cause}`);
    }
  }

  /**
   * The best replica with space, even if it leads more than its share. To prevent flapping, a replica that was full within the last
   * interval does not count, and a group is tried once per interval.
   */
  #toFreeDisk(group: number, counts: ReadonlyMap<number, number>): Move | null {
    const { log, leader_transfers, rules, now_ms } = this.#parts;
    const { rank, interval_ms } = rules();
    const isRecent = (at_ms: number | undefined): boolean => at_ms !== undefined && now_ms() - at_ms < interval_ms;
    if (log.mastership(group).role !== 'master' || isRecent(this.#evacuated_at_ms.get(group))) return null;
    const ledBy = (place: number): number => counts.get(place) ?? 0;
    const [place] = leader_transfers
      .successors(group)
      .filter(
        ({ replica: place, is_eligible }) =>
          is_eligible && !log.router.isDiskFull(place) && !isRecent(this.#full_at_ms.get(place)),
      )
      .map(({ replica: place }) => place)
      .sort((a, b) => rank(group, a) - rank(group, b) || ledBy(a) - ledBy(b) || a - b);
    return place === undefined ? null : { group, place, reason: 'disk_full' };
  }

  async #handOne(move: Move | null, counts: Map<number, number>, done: Map<number, number[]>): Promise<void> {
    if (move === null || this.#closed) return;
    const { group, place, reason } = move;
    const { log, leader_transfers, now_ms, onHandOver } = this.#parts;
    if (reason === 'disk_full') this.#evacuated_at_ms.set(group, now_ms());
    else this.#remember(group, now_ms());
    const handed = await leader_transfers.transfer(group, place);
    onHandOver(reason, handed);
    if (!handed) return;
    counts.set(log.self, (counts.get(log.self) ?? 0) - 1);
    counts.set(place, (counts.get(place) ?? 0) + 1);
    done.set(place, [...(done.get(place) ?? []), group]);
  }

  /** A better place for a group, or any if this replica should not lead it. */
  #better(group: number, counts: ReadonlyMap<number, number>): Move | null {
    const { log, rules, shouldDrop } = this.#parts;
    const { rank } = rules();
    if (shouldDrop(group)) return this.#moveTo(group, 'hook', counts, () => true);
    const here = rank(group, log.self);
    return this.#moveTo(group, 'home', counts, (place) => rank(group, place) < here);
  }

  #surplus(group: number, counts: ReadonlyMap<number, number>): Move | null {
    const { log, rules } = this.#parts;
    if ((counts.get(log.self) ?? 0) <= rules().groups_max) return null;
    return this.#moveTo(group, 'rate', counts, () => true);
  }

  /** The best of the replicas that are wanted, have been fit for long enough, and have room. */
  #moveTo(
    group: number,
    reason: HandOverReason,
    counts: ReadonlyMap<number, number>,
    isWanted: (place: number) => boolean,
  ): Move | null {
    const { log, leader_transfers, rules, now_ms } = this.#parts;
    const { rank, groups_max, interval_ms } = rules();
    const handed = this.#handed.get(group);
    if (log.mastership(group).role !== 'master') return null;
    if (handed !== undefined && now_ms() - handed.at_ms < handed.wait_ms) return null;
    // Who handed it over a moment ago may be about to stop.
    const led_for_ms = now_ms() - (this.#led_since_ms.get(group) ?? now_ms());
    if (reason !== 'hook' && led_for_ms < interval_ms) return null;
    const ledBy = (place: number): number => counts.get(place) ?? 0;
    const places = leader_transfers
      .successors(group)
      .filter(
        ({ replica: place, is_eligible }) =>
          is_eligible && this.#fitFor(place) >= interval_ms && ledBy(place) < groups_max,
      )
      .map(({ replica: place }) => place)
      .filter(isWanted)
      .sort((a, b) => rank(group, a) - rank(group, b) || ledBy(a) - ledBy(b) || a - b);
    const [place] = places;
    return place === undefined ? null : { group, place, reason };
  }

  #isHome(group: number): boolean {
    return this.#parts.rules().rank(group, this.#parts.log.self) === 0;
  }

  #fitFor(place: number): number {
    const since_ms = this.#fit_since_ms.get(place);
    return since_ms === undefined ? Number.NEGATIVE_INFINITY : this.#parts.now_ms() - since_ms;
  }

  #countLed(): Map<number, number> {
    const { log } = this.#parts;
    const counts = new Map<number, number>();
    for (let group = 0; group < log.groups; group += 1) {
      const mastership = log.mastership(group);
      if (mastership.role === 'unknown') continue;
      const place = mastership.role === 'master' ? log.self : mastership.master;
      counts.set(place, (counts.get(place) ?? 0) + 1);
    }
    return counts;
  }

  /** A group that was handed over not long ago and is here again did not stay where it went. */
  #remember(group: number, at_ms: number): void {
    const { interval_ms } = this.#parts.rules();
    const before = this.#handed.get(group);
    const again = before !== undefined && at_ms - before.at_ms < 4 * before.wait_ms;
    const wait_ms = again ? Math.min(2 * before.wait_ms, INTERVALS_MAX * interval_ms) : interval_ms;
    this.#handed.set(group, { at_ms, wait_ms });
  }
}

/** Hands the leadership of groups over to other replicas, and knows who waits for that. */
import type { Ballot } from '../core/ballot.js';
import type { Group } from '../core/group.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { CoreOptions } from '../core/types.js';
import { paxos_events } from '../events.js';
import type { Runtime } from '../runtime.js';

/** Somebody else leads; this replica was elected once more; it was refused, or the time is over. */
type HandOverOutcome = 'done' | 'back' | 'failed';

/** How often a replica that stops tries to hand a group over. */
const TRIES_MAX = 3;

interface Waiting {
  /** The highest ballot that this replica had heard of when it led. */
  readonly ballot: Ballot;
  readonly settle: (outcome: HandOverOutcome) => void;
}

/** A voter that could lead a group in place of this replica, as far as this one knows. */
export interface Successor {
  readonly replica: number;
  /** Whether it answers, and has applied nearly everything: a hand-over to it takes some round trips. */
  readonly is_eligible: boolean;
}

/** What is asked of a group. */
export type LedGroup = Pick<
  Group,
  | 'self'
  | 'role'
  | 'leader'
  | 'highest_ballot'
  | 'configurations'
  | 'applied_through'
  | 'lease_ms'
  | 'isResponsive'
  | 'appliedAt'
>;

export interface HandOverParts {
  readonly groups: readonly LedGroup[];
  readonly core: Pick<CoreOptions, 'candidate_lag_max'>;
  readonly runtime: Pick<Runtime, 'after'>;
  /** Whether the replica at a place is connected. */
  readonly isConnected: (replica: number) => boolean;
  /** Asks a group to hand over to a member, or to the one that is best caught up; false if it cannot be asked now. */
  readonly ask: (group: number, to: number | null) => boolean;
}

export class LeaderTransfers {
  readonly #parts: HandOverParts;
  readonly #waiting = new Map<number, Waiting>();

  constructor(parts: HandOverParts) {
    this.#parts = parts;
  }

  /**
   * Hands all groups over that this replica leads, each to the voter that is best caught up. Resolves when these lead, or when
   * that cannot be had, after TRIES_MAX leases at the latest: to the number of groups that others lead now.
   */
  async transferAll(): Promise<number> {
    const { groups, runtime } = this.#parts;
    let handed_over = 0;
    // What did not come about in time may do so once more: another replica may be the best one now.
    for (let tries = 0; tries < TRIES_MAX; tries += 1) {
      const led = [...groups.entries()].filter(([, group]) => group.role === 'leader');
      if (led.length === 0) break;
      const lease_ms = Math.max(...led.map(([, group]) => group.lease_ms));
      const stop = runtime.after(lease_ms, () => this.giveUp());
      const outcomes = await Promise.all(led.map(([group, state]) => this.#away(group, state)));
      stop();
      handed_over += outcomes.filter((outcome) => outcome === 'done').length;
    }
    return handed_over;
  }

  /**
   * Hands one group over to the replica at a place, or to the voter that is best caught up. Resolves to whether another
   * replica leads it now.
   */
  async transfer(group: number, replica: number | null): Promise<boolean> {
    const { groups, runtime } = this.#parts;
    const state = groups[group];
    if (state?.role !== 'leader') return false;
    const to = replica === null ? null : votersOf(state).find((id) => replicaNumberOf(id) === replica);
    if (to === undefined) return false;
    // The core gives up by itself what does not come about; after that it takes an election.
    const stop = runtime.after(2 * state.lease_ms, () => this.#settle(group, 'failed'));
    const outcome = await this.#try(group, state, to);
    stop();
    return outcome === 'done';
  }

  /** Who could lead a group in place of this replica; empty where it does not lead. */
  successors(group: number): Successor[] {
    const { groups, core, isConnected } = this.#parts;
    const state = groups[group];
    if (state?.role !== 'leader') return [];
    // Whoever answers no heartbeats is down, or too busy to lead; who has just gone is not connected.
    const isFit = (id: number): boolean =>
      isConnected(replicaNumberOf(id)) &&
      state.isResponsive(id) &&
      state.appliedAt(id) + core.candidate_lag_max >= state.applied_through;
    const others = votersOf(state).filter((id) => id !== state.self);
    return others.map((id) => ({ replica: replicaNumberOf(id), is_eligible: isFit(id) }));
  }

  async #away(group: number, state: LedGroup): Promise<HandOverOutcome> {
    let outcome: HandOverOutcome = 'back';
    while (outcome === 'back') outcome = await this.#try(group, state, null);
    return outcome;
  }

  async #try(group: number, state: LedGroup, to: number | null): Promise<HandOverOutcome> {
    const settled = this.#begin(group, state);
    if (!this.#parts.ask(group, to)) this.#settle(group, 'failed');
    return settled;
  }

  /** Waits for what becomes of a group that this replica leads, and is about to hand over. */
  #begin(group: number, core: LedGroup): Promise<HandOverOutcome> {
    this.#settle(group, 'failed');
    return new Promise((settle) => {
      this.#waiting.set(group, { ballot: core.highest_ballot, settle });
    });
  }

  /** The group refused. */
  refused(group: number): void {
    this.#settle(group, 'failed');
  }

  /** Looks how a group stands now: whether a new leader has spoken. */
  look(group: number, core: LedGroup): void {
    const waiting = this.#waiting.get(group);
    if (waiting === undefined || core.highest_ballot <= waiting.ballot) return;
    if (core.role === 'leader') this.#settle(group, 'back');
    else if (core.leader !== null && core.leader !== core.self) this.#settle(group, 'done');
  }

  /** Nobody waits any longer. */
  giveUp(): void {
    for (const group of [...this.#waiting.keys()]) this.#settle(group, 'failed');
  }

  #settle(group: number, outcome: HandOverOutcome): void {
    const waiting = this.#waiting.get(group);
    this.#waiting.delete(group);
    if (waiting === undefined) return;
    paxos_events.hand_over.publish({ group, done: outcome === 'done' });
    waiting.settle(outcome);
  }
}

/** The voters of the newest members of a group. */
function votersOf({ configurations }: LedGroup): number[] {
  const members = configurations.at(-1)?.members ?? [];
  return members.filter(({ role }) => role === 'voter').map(({ id }) => id);
}

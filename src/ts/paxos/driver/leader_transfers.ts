import type { Ballot } from '../core/ballot.js';
import type { Group } from '../core/group.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { CoreOptions } from '../core/types.js';
import { paxos_events } from '../events.js';
import type { Runtime } from '../runtime.js';

/** `done`: another replica leads. `reelected`: this replica was elected again. `failed`: refused or timed out. */
type TransferOutcome = 'done' | 'reelected' | 'failed';

/** Number of rounds in which `transferAll` tries to transfer the remaining groups. */
const ATTEMPTS_MAX = 3;

interface PendingTransfer {
  /** The highest ballot known to this replica when the transfer began. */
  readonly ballot: Ballot;
  readonly settle: (outcome: TransferOutcome) => void;
}

/** A voter that could take over the leadership of a group. */
export interface Successor {
  readonly replica: number;
  /** Whether the voter is responsive and nearly caught up, so that a transfer takes only a few round trips. */
  readonly is_eligible: boolean;
}

/** The part of a group's Paxos state machine (its core) that leadership transfers read. */
export type GroupView = Pick<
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

/** Dependencies of `LeaderTransfers`. */
export interface LeaderTransfersOptions {
  readonly groups: readonly GroupView[];
  readonly core: Pick<CoreOptions, 'candidate_lag_max'>;
  readonly runtime: Pick<Runtime, 'after'>;
  readonly isConnected: (replica: number) => boolean;
  /** Starts a transfer to member `to`, or to the most caught-up voter if null. Returns false if it cannot start. */
  readonly requestTransfer: (group: number, to: number | null) => boolean;
}

/** Transfers the leadership of groups to other replicas, and tracks each transfer until it ends. */
export class LeaderTransfers {
  readonly #options: LeaderTransfersOptions;
  readonly #pending = new Map<number, PendingTransfer>();

  constructor(options: LeaderTransfersOptions) {
    this.#options = options;
  }

  /**
   * Transfers every group that this replica leads to its most caught-up voter. Resolves to the number of groups
   * transferred, after at most `ATTEMPTS_MAX` lease durations.
   */
  async transferAll(): Promise<number> {
    const { groups, runtime } = this.#options;
    let transferred = 0;
    // Retry transfers that timed out: another replica may be the best candidate by then.
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const led = [...groups.entries()].filter(([, group]) => group.role === 'leader');
      if (led.length === 0) break;
      const lease_ms = Math.max(...led.map(([, group]) => group.lease_ms));
      const stop = runtime.after(lease_ms, () => this.cancelAll());
      const outcomes = await Promise.all(led.map(([group, state]) => this.#transferAway(group, state)));
      stop();
      transferred += outcomes.filter((outcome) => outcome === 'done').length;
    }
    return transferred;
  }

  /**
   * Transfers one group to the given replica, or to the most caught-up voter if null. Resolves to whether another
   * replica has become the leader.
   */
  async transfer(group: number, replica: number | null): Promise<boolean> {
    const { groups, runtime } = this.#options;
    const state = groups[group];
    if (state?.role !== 'leader') return false;
    const to = replica === null ? null : votersOf(state).find((id) => replicaNumberOf(id) === replica);
    if (to === undefined) return false;
    // Allow time for the core's own transfer timeout and for an election after it.
    const stop = runtime.after(2 * state.lease_ms, () => this.#settle(group, 'failed'));
    const outcome = await this.#attempt(group, state, to);
    stop();
    return outcome === 'done';
  }

  /** The other voters of a group. Empty unless this replica leads it. */
  successors(group: number): Successor[] {
    const { groups, core, isConnected } = this.#options;
    const state = groups[group];
    if (state?.role !== 'leader') return [];
    // A voter that misses heartbeats is down or too busy to lead. The connection check notices a recent exit sooner.
    const isEligible = (id: number): boolean =>
      isConnected(replicaNumberOf(id)) &&
      state.isResponsive(id) &&
      state.appliedAt(id) + core.candidate_lag_max >= state.applied_through;
    const others = votersOf(state).filter((id) => id !== state.self);
    return others.map((id) => ({ replica: replicaNumberOf(id), is_eligible: isEligible(id) }));
  }

  async #transferAway(group: number, state: GroupView): Promise<TransferOutcome> {
    let outcome: TransferOutcome = 'reelected';
    while (outcome === 'reelected') outcome = await this.#attempt(group, state, null);
    return outcome;
  }

  async #attempt(group: number, state: GroupView, to: number | null): Promise<TransferOutcome> {
    const settled = this.#begin(group, state);
    if (!this.#options.requestTransfer(group, to)) this.#settle(group, 'failed');
    return settled;
  }

  /** Registers a transfer and resolves to its outcome. An earlier transfer of the same group fails. */
  #begin(group: number, core: GroupView): Promise<TransferOutcome> {
    this.#settle(group, 'failed');
    return new Promise((settle) => {
      this.#pending.set(group, { ballot: core.highest_ballot, settle });
    });
  }

  /** Fails the pending transfer of a group because its core refused it. */
  onRefused(group: number): void {
    this.#settle(group, 'failed');
  }

  /** Called after each step of a core. Completes the group's pending transfer once a new leader is known. */
  observe(group: number, core: GroupView): void {
    const pending = this.#pending.get(group);
    if (pending === undefined || core.highest_ballot <= pending.ballot) return;
    if (core.role === 'leader') this.#settle(group, 'reelected');
    else if (core.leader !== null && core.leader !== core.self) this.#settle(group, 'done');
  }

  /** Fails all pending transfers. */
  cancelAll(): void {
    for (const group of [...this.#pending.keys()]) this.#settle(group, 'failed');
  }

  #settle(group: number, outcome: TransferOutcome): void {
    const pending = this.#pending.get(group);
    this.#pending.delete(group);
    if (pending === undefined) return;
    paxos_events.hand_over.publish({ group, done: outcome === 'done' });
    pending.settle(outcome);
  }
}

/** Member ids of the voters in a group's newest configuration. */
function votersOf({ configurations }: GroupView): number[] {
  const members = configurations.at(-1)?.members ?? [];
  return members.filter(({ role }) => role === 'voter').map(({ id }) => id);
}

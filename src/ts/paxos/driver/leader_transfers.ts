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
/** How long a caller waits for a transfer that a slow disk prolongs. A shutdown must have time for several such waits. */
const SLOW_TRANSFER_MS_MAX = 3_000;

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
  | 'is_transferring'
  | 'isResponsive'
  | 'appliedAt'
>;

/** Dependencies of `LeaderTransfers`. */
export interface LeaderTransfersOptions {
  readonly groups: readonly GroupView[];
  readonly core: Pick<CoreOptions, 'candidate_lag_max'>;
  readonly runtime: Pick<Runtime, 'after' | 'monotonic_ms'>;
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
   * transferred, after at most `SLOW_TRANSFER_MS_MAX` plus `ATTEMPTS_MAX` lease durations.
   */
  async transferAll(): Promise<number> {
    const { groups, runtime } = this.#options;
    const until_ms = runtime.monotonic_ms() + SLOW_TRANSFER_MS_MAX;
    let transferred = 0;
    // Retry transfers that timed out: another replica may be the best candidate by then.
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const led = [...groups.entries()].filter(([, group]) => group.role === 'leader');
      if (led.length === 0) break;
      const lease_ms = Math.max(...led.map(([, group]) => group.lease_ms));
      const stop = this.#startTimeout(groups, lease_ms, until_ms, () => this.cancelAll());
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
    const until_ms = runtime.monotonic_ms() + SLOW_TRANSFER_MS_MAX;
    // Allow time for the core's own transfer timeout and for an election after it.
    const stop = this.#startTimeout([state], 2 * state.lease_ms, until_ms, () => this.#settle(group, 'failed'));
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

  /** Calls `expire` after `delay_ms`, or at `until_ms` if a core is still transferring. The result cancels it. */
  #startTimeout(cores: readonly GroupView[], delay_ms: number, until_ms: number, expire: () => void): () => void {
    const { runtime } = this.#options;
    let stop: () => void = runtime.after(delay_ms, () => {
      const left_ms = until_ms - runtime.monotonic_ms();
      if (left_ms > 0 && cores.some((core) => core.is_transferring)) stop = runtime.after(left_ms, expire);
      else expire();
    });
    return () => stop();
  }

  async #transferAway(group: number, state: GroupView): Promise<TransferOutcome> {
    // The core would refuse a second transfer, so wait for the one in progress.
    let outcome = await (state.is_transferring ? this.#begin(group, state) : this.#attempt(group, state, null));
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

import type { Group } from '../core/group.js';

/** A Paxos group has caught up if it applies an announced commit index this soon: a second, plus the delay of a poll. */
const CAUGHT_UP_MS = 1_250;
/** It is behind again if it has no master for this long. */
const MASTERLESS_MS = 3_000;
/** It is also behind again if it applies none of the announced values for this long, as with a hung disk. */
const STALLED_MS = 10_000;

/** Dependencies of `CatchUp`. */
export interface CatchUpOptions {
  readonly groups: readonly Pick<Group, 'announced_through' | 'applied_through'>[];
  readonly hasMaster: (group: number) => boolean;
  /** See `StateTransfer.receivedThrough`. */
  readonly receivedThrough: (group: number) => number | null;
  readonly monotonic_ms: () => number;
}

interface Progress {
  /** The commit index that the group has to apply next. A busy follower always trails the current one. */
  target: number;
  target_at_ms: number;
  applied_through: number;
  /** When the group last applied a value, or had none to apply. */
  applied_at_ms: number;
  had_master_at_ms: number;
  has_reached_target: boolean;
  is_behind: boolean;
}

/**
 * Tracks whether this replica is close enough to its masters to stand in for a peer that stops. It measures the
 * distance in time, because log entries vary widely in size. Once a group has caught up, it only has to keep
 * applying values: load would otherwise take every node out of its load balancer.
 */
export class CatchUp {
  readonly #options: CatchUpOptions;
  /** By group, from the time when its master is first known. */
  readonly #progress = new Map<number, Progress>();
  #has_applied_backlog = false;

  constructor(options: CatchUpOptions) {
    this.#options = options;
  }

  /** Whether every group has applied what was chosen when its master was first known. Once true, it stays true. */
  hasAppliedBacklog(): boolean {
    if (this.#has_applied_backlog) return true;
    this.poll();
    this.#has_applied_backlog = this.#options.groups.every((_, group) => this.#progress.get(group)?.has_reached_target);
    return this.#has_applied_backlog;
  }

  /** Tells operators how much is left. Empty if no group is behind a known master. */
  reason(): string {
    this.poll();
    const { groups, hasMaster, receivedThrough } = this.#options;
    const lags = groups.flatMap(({ announced_through, applied_through }, group) => {
      if (this.#progress.get(group)?.is_behind !== true || !hasMaster(group)) return [];
      return Math.max(0, announced_through - Math.max(applied_through, receivedThrough(group) ?? 0));
    });
    if (lags.length === 0) return '';
    const entries = lags.reduce((sum, lag) => sum + lag, 0);
    return `catching up in ${lags.length} of ${groups.length} Paxos groups; log entries left: ${entries}`;
  }

  /** Call it at least twice a second. */
  poll(): void {
    const { groups, hasMaster, receivedThrough, monotonic_ms } = this.#options;
    const now_ms = monotonic_ms();
    for (const [group, { announced_through, applied_through }] of groups.entries()) {
      const has_master = hasMaster(group);
      let progress = this.#progress.get(group);
      if (progress === undefined) {
        if (!has_master) continue;
        progress = {
          target: announced_through,
          target_at_ms: now_ms,
          applied_through,
          applied_at_ms: now_ms,
          had_master_at_ms: now_ms,
          has_reached_target: false,
          is_behind: true,
        };
        this.#progress.set(group, progress);
      }
      // This check precedes the update, so that it also notices a process that was frozen.
      if (now_ms - progress.applied_at_ms > STALLED_MS) progress.is_behind = true;
      if (applied_through > progress.applied_through || applied_through >= announced_through)
        progress.applied_at_ms = now_ms;
      progress.applied_through = applied_through;
      if (has_master) progress.had_master_at_ms = now_ms;
      const waited_ms = now_ms - progress.target_at_ms;
      if (has_master && applied_through >= progress.target) {
        if (waited_ms <= CAUGHT_UP_MS || applied_through >= announced_through) progress.is_behind = false;
        progress.has_reached_target = true;
        progress.target = announced_through;
        progress.target_at_ms = now_ms;
      } else if (now_ms - progress.had_master_at_ms > MASTERLESS_MS) {
        progress.is_behind = true;
      }
      if (receivedThrough(group) !== null) progress.is_behind = true;
    }
  }
}

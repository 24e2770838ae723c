import type { Logger } from '../../common/diagnostics/logger.js';
import { assert, PhxError } from '../../errors.js';
import type { Group } from '../core/group.js';
import { membersOfReplica, memberWithIncarnation, replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { MembersChange } from '../core/types.js';
import { addAsLearner, describeChange, type Joiner } from './auto_replace.js';

/** The role that an operator wants a replica to have in all Paxos groups. */
export type TargetRole = 'voter' | 'learner' | 'none';

/** Options of one reconfiguration request. */
export interface ReconfigureOptions {
  /**
   * Allows the removal of one of two voters while both are reachable. Every step needs the vote of the replica that is
   * leaving, so that replica must have called `Membership.keepVotes`, and must run until the change is complete.
   */
  readonly may_leave_one?: boolean;
}

/** The result of one reconfiguration request in one Paxos group. */
export type ReconfigureOutcome =
  /** The replica has the target role, and the group does not need a majority of its earlier voters any more. */
  | { readonly type: 'done' }
  /** One change was chosen. More may be needed. */
  | { readonly type: 'changed'; readonly description: string }
  /** No change is possible yet. The caller should retry. */
  | { readonly type: 'waits'; readonly reason: string }
  /** No change is possible until an operator fixes the cause. */
  | { readonly type: 'refused'; readonly reason: string };

type ReconfiguredGroup = Pick<
  Group,
  'role' | 'configurations' | 'appliedAt' | 'isResponsive' | 'isMaster' | 'is_change_complete'
>;

/** The parts of a node that a `Reconfigurer` uses. */
export interface ReconfigurerOptions {
  /** This replica's number. */
  readonly replica: number;
  readonly groups: readonly ReconfiguredGroup[];
  readonly joiners: () => readonly Joiner[];
  readonly isConfigured: (replica: number) => boolean;
  readonly isConnected: (peer: number) => boolean;
  readonly logger: Logger;
  readonly monotonic_ms: () => number;
  /** Proposes a change and resolves once it is chosen. Rejects with a PhxError. */
  readonly changeMembers: (group: number, change: MembersChange) => Promise<unknown>;
  /** Transfers every leadership of this replica to a peer. Resolves to the number of transferred groups. */
  readonly transferLeadership: () => Promise<number>;
}

/** A request starts no further change once it has run for this long. */
const REQUEST_BUDGET_MS = 2_000;

/**
 * Handles an operator's request to make a replica a voter or a learner, or to remove it. The request is idempotent and
 * is not stored: the operator's tool repeats it on all replicas until every Paxos group reports `done`.
 */
export class Reconfigurer {
  readonly #options: ReconfigurerOptions;
  #busy = false;

  constructor(options: ReconfigurerOptions) {
    this.#options = options;
  }

  /**
   * Makes at most one change in each Paxos group that this replica leads, and resolves to the outcomes by group.
   * Rejects with MEMBERS_PENDING while another request is in flight.
   */
  async reconfigure(
    replica: number,
    target: TargetRole,
    options: ReconfigureOptions = {},
  ): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    if (this.#busy)
      throw new PhxError('MEMBERS_PENDING', 'another membership change is in flight', { retryable: true });
    this.#busy = true;
    try {
      return await this.#reconfigureAll(replica, target, options);
    } finally {
      this.#busy = false;
    }
  }

  async #reconfigureAll(
    replica: number,
    target: TargetRole,
    options: ReconfigureOptions,
  ): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    const { groups, transferLeadership, monotonic_ms } = this.#options;
    if (replica === this.#options.replica && target === 'none') {
      // Transfer the leadership first and let the new leader remove this replica, so that no election is needed.
      const led = groups.flatMap(({ role, configurations }, group) =>
        role === 'leader' && membersOfReplica(configurations.at(-1), replica).length > 0 ? [group] : [],
      );
      if (led.length > 0) await transferLeadership();
      return new Map(led.map((group) => [group, wait(`replica ${replica} is transferring its leadership first`)]));
    }
    const outcomes = new Map<number, ReconfigureOutcome>();
    const deadline_ms = monotonic_ms() + REQUEST_BUDGET_MS;
    for (const group of groups.keys()) {
      if (groups[group]?.role !== 'leader') continue;
      const has_time = monotonic_ms() < deadline_ms;
      outcomes.set(
        group,
        has_time ? await this.#reconfigureGroup(group, replica, target, options) : wait('queued after other groups'),
      );
    }
    return outcomes;
  }

  async #reconfigureGroup(
    group: number,
    replica: number,
    target: TargetRole,
    { may_leave_one = false }: ReconfigureOptions,
  ): Promise<ReconfigureOutcome> {
    const { logger, changeMembers, joiners, isConfigured, monotonic_ms } = this.#options;
    const core = this.#options.groups[group];
    const newest = core?.configurations.at(-1);
    assert(core !== undefined && newest !== undefined, 'a group has members');
    const joiner = joiners().find((candidate) => candidate.replica.id === replica) ?? null;
    const step = nextStep(newest, replica, target, joiner);
    if (step.type === 'done') {
      // A leader without a lease may have been deposed, and may have missed a newer configuration.
      if (!core.isMaster(monotonic_ms())) return wait('the leader has no valid lease');
      // After `done`, an operator may stop as many replicas as the new voters can spare.
      if (!core.is_change_complete) return wait('the last change of the members is not complete');
      if (target === 'voter' && joiner !== null) return wait(`replica ${replica} has not started to vote`);
    }
    if (step.type !== 'change') return step;
    if (target !== 'none' && !isConfigured(replica)) {
      return { type: 'refused', reason: `replica ${replica} is not in the configuration of this store` };
    }
    const { change } = step;
    const voters = newest.members.flatMap(({ id, role }) => (role === 'voter' ? [id] : []));
    if (change.type === 'promote') {
      // A learner that has not applied the latest configuration would be useless as a voter.
      if (core.appliedAt(change.id) < newest.from) return wait(`replica ${replica} has not caught up`);
      // A group of two needs both votes, and the new voter starts voting only after all groups have promoted it. This
      // group is unavailable in between, so wait until all groups can promote the replica without delay.
      if (voters.length === 1 && (joiner === null || !this.#isCaughtUpEverywhere(joiner))) {
        return wait(`replica ${replica} has not caught up in all groups`);
      }
    }
    // Check the connection too: a voter that acknowledged a recent heartbeat may have stopped since.
    const reachable = new Set(voters.filter((id) => core.isResponsive(id) && this.#isUp(replicaNumberOf(id))));
    // Always finish a promotion that another group has started, because the replica cannot vote until every group has
    // promoted it.
    const must_finish = change.type === 'promote' && this.#isVoterAnywhere(replica);
    const leaves_one = may_leave_one && change.type === 'remove' && voters.length === 2 && reachable.size === 2;
    if (!must_finish && !leaves_one && !keepsMajority(voters, reachable, change)) {
      return wait(`only ${reachable.size} of ${voters.length} voters are reachable: the group could lose its quorum`);
    }
    try {
      await changeMembers(group, change);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      const { code, message, retryable } = error;
      return { type: retryable || code === 'CLOSED' ? 'waits' : 'refused', reason: `${code}: ${message}` };
    }
    const description = describeChange(change);
    logger.info({ group, change: description }, 'changed members on request');
    return { type: 'changed', description };
  }

  #isUp(replica: number): boolean {
    return replica === this.#options.replica || this.#options.isConnected(replica);
  }

  /** Whether a joiner is, in every Paxos group, a voter or a learner that has caught up. */
  #isCaughtUpEverywhere({ incarnation }: Joiner): boolean {
    return this.#options.groups.every((core) => {
      const newest = core.configurations.at(-1);
      const member = newest === undefined ? undefined : memberWithIncarnation(incarnation, newest);
      if (newest === undefined || member === undefined) return false;
      return member.role === 'voter' || core.appliedAt(member.id) >= newest.from;
    });
  }

  #isVoterAnywhere(replica: number): boolean {
    return this.#options.groups.some(({ configurations }) =>
      membersOfReplica(configurations.at(-1), replica).some(({ role }) => role === 'voter'),
    );
  }
}

/**
 * Whether the other reachable voters are a majority both before and after a change. The affected voter cannot be
 * counted: a new one votes only after all groups have promoted it, and a removed one may stop voting before all groups
 * have removed it. A single voter is exempt, since its group could otherwise never get a second voter.
 */
export function keepsMajority(
  voters: readonly number[],
  reachable: ReadonlySet<number>,
  change: MembersChange,
): boolean {
  if (change.type === 'promote') return voters.length === 1 || 2 * reachable.size > voters.length + 1;
  if (change.type !== 'remove' || !voters.includes(change.id)) return true;
  return 2 * (reachable.size - (reachable.has(change.id) ? 1 : 0)) > voters.length;
}

type MembershipStep =
  | Exclude<ReconfigureOutcome, { type: 'changed' }>
  | { readonly type: 'change'; readonly change: MembersChange };

/**
 * Plans the next change that moves `replica` towards `target` in one group. `joiner` is that replica, if it is joining.
 */
export function nextStep(
  newest: Configuration,
  replica: number,
  target: TargetRole,
  joiner: Joiner | null,
): MembershipStep {
  const members = membersOfReplica(newest, replica);
  const voter = members.find(({ role }) => role === 'voter');
  const learner = members.find(({ role }) => role === 'learner');
  if (target === 'none') {
    // Remove the voter first. While it is a member, `AutoReplacer` would keep adding a replacement for it.
    const first = voter ?? members[0];
    return first === undefined ? { type: 'done' } : { type: 'change', change: { type: 'remove', id: first.id } };
  }
  if (voter !== undefined) {
    if (target === 'voter') return { type: 'done' };
    return { type: 'refused', reason: `replica ${replica} is a voter: remove it, then add it as a learner` };
  }
  if (target === 'learner' && learner !== undefined) return { type: 'done' };
  if (joiner === null) return wait(`replica ${replica} has not connected to join: start it with an empty data folder`);
  if (learner?.incarnation === joiner.incarnation)
    return { type: 'change', change: { type: 'promote', id: learner.id } };
  const change = addAsLearner(newest, joiner);
  // Every join takes a new member id, and a Paxos group never reuses one. The ids of one replica number last for about
  // 4,000 joins (core/member_ids.ts). Retrying cannot help, so the request is refused instead of waiting.
  if (change === null) return { type: 'refused', reason: `replica ${replica} has run out of member ids` };
  return { type: 'change', change };
}

function wait(reason: string): ReconfigureOutcome & { type: 'waits' } {
  return { type: 'waits', reason };
}

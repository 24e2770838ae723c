/** Membership changes. They are chosen through the log like other values, one at a time. */
import { assert } from '../../errors.js';
import { MEMBER_ID_MAX } from './ballot.js';
import { startPrepare } from './election.js';
import { bestSuccessor } from './leader.js';
import type { Configuration } from './members.js';
import { isValidMembership, type Member, type MembershipValue } from './members_codec.js';
import { appliedAt, type Leader, type PaxosState, stepDown } from './state.js';
import type { MembersChange, Refusal } from './types.js';

/** Queues a membership change, or refuses it at once. */
export function onChangeMembers(state: PaxosState, id: number, deadline_ms: number, change: MembersChange): void {
  const { role, members } = state;
  const proposal = { id, deadline_ms };
  if (role.type !== 'leader') {
    state.refuse(proposal, state.leader === null ? 'NO_MASTER' : 'NOT_MASTER');
    return;
  }
  const membership = membershipAfter(members.newest, change);
  const refusal = membership === null ? 'MEMBERS_INVALID' : notReadyReason(state, role, membership);
  if (membership === null || refusal !== null) state.refuse(proposal, refusal ?? 'MEMBERS_INVALID');
  else state.change = { proposal, membership };
}

/** Why a valid change cannot be made yet, or null if it can. */
function notReadyReason(state: PaxosState, leader: Leader, membership: MembershipValue): Refusal | null {
  const { newest } = state.members;
  if (!isChangeComplete(state, leader) || state.change !== null || leader.changing) return 'MEMBERS_PENDING';
  const voters = new Set(newest.members.flatMap(({ id, role }) => (role === 'voter' ? [id] : [])));
  const added = membership.members.filter(({ id, role }) => role === 'voter' && !voters.has(id));
  assert(added.length <= 1, 'a change must add at most one voter');
  const lags = added.some(
    ({ id }) => appliedAt(leader, id) + state.config.options.candidate_lag_max < state.applied_through,
  );
  return lags ? 'MEMBERS_LAGS' : null;
}

/**
 * Whether the newest configuration is in effect and a majority of its voters has applied its first instance. From then
 * on the group needs neither the votes nor the logs of former members.
 */
export function isChangeComplete(state: PaxosState, leader: Leader): boolean {
  const { newest } = state.members;
  if (state.chosen_through < Math.max(leader.barrier, newest.from)) return false;
  const { self } = state.config;
  const applied = (id: number): number => (id === self ? state.applied_through : appliedAt(leader, id));
  return state.members.isQuorum(newest.from, (id) => applied(id) >= newest.from);
}

/** The membership value that results from `change`, or null if the change is invalid. */
function membershipAfter(newest: Configuration, change: MembersChange): MembershipValue | null {
  const members = membersAfter(newest, change);
  if (members === null || members.some(({ id }) => id > MEMBER_ID_MAX)) return null;
  const next_id = Math.max(newest.next_id, ...members.map(({ id }) => id + 1));
  const membership = { based_on: newest.chosen_at, next_id, members };
  return isValidMembership(membership) ? membership : null;
}

function membersAfter({ members, next_id }: Configuration, change: MembersChange): readonly Member[] | null {
  const id = change.type === 'add_learner' ? change.member.id : change.id;
  const target = members.find((member) => member.id === id);
  switch (change.type) {
    case 'add_learner':
      return id < next_id ? null : [...members, { ...change.member, role: 'learner' }];
    case 'promote':
      if (target?.role !== 'learner') return null;
      return members.map((member) => (member === target ? { ...member, role: 'voter' } : member));
    case 'remove':
      return target === undefined ? null : members.filter((member) => member !== target);
    case 'replace': {
      const learner = members.find((member) => member.id === change.by.id);
      const allowed = learner === undefined ? change.by.id >= next_id : learner.role === 'learner';
      if (target === undefined || target === learner || !allowed) return null;
      const rest = members.filter((member) => member !== target && member !== learner);
      return [...rest, { ...change.by, role: target.role }];
    }
  }
}

/**
 * Runs after each step. A leader that is not a voter or may not lead starts a leadership transfer. A leader that lacks
 * promises from a majority of a newly chosen configuration repeats phase 1, because it cannot know what the new members
 * have accepted from other leaders.
 */
export function checkLeaderMembership(state: PaxosState): void {
  const { role, members, chosen_through } = state;
  if (role.type !== 'leader') return;
  const { self } = state.config;
  const voter = members.isVoter(chosen_through + 1, self);
  const to = voter && state.may_lead ? null : bestSuccessor(state, role);
  if (to !== null) {
    state.transfer ??= { to, until_ms: state.now_ms + state.transfer_timeout_ms, requested: false, probed: false };
  } else {
    assert(voter, 'a leader that is not a voter must have a successor');
    const above = Math.max(chosen_through, role.prepared_above);
    if (!members.isQuorumOfAll(above, (id) => role.promised_by.has(id))) startPrepare(state);
  }
}

/** Whether `id` is a former member whose vote is not needed for any instance above the local commit index. */
export function isRemoved({ members, chosen_through }: PaxosState, id: number): boolean {
  return chosen_through >= members.newest.from && members.isExcluded(chosen_through, id);
}

/**
 * Handles the leader's notice of this replica's removal. The replica still answers messages, but starts no elections.
 */
export function onRemoved(state: PaxosState): void {
  if (state.removed) return;
  state.removed = true;
  if (state.role.type !== 'follower') stepDown(state);
  state.emit({ type: 'removed' });
}

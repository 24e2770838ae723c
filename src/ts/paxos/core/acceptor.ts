/**
 * The acceptor: promises, acceptances and lease grants. It sends none of them before the record that backs it is
 * durable. A lease grant is this replica's promise to the leader to vote for no other candidate for a limited time.
 */
import { assert } from '../../errors.js';
import { type Ballot, replicaOf } from './ballot.js';
import { linkFor } from './divergence.js';
import { advanceChosen, applyChosen, updateCommitIndex } from './learner.js';
import { type LeaseRequest, type PaxosState, recordGrant, stepDown } from './state.js';
import type { AcceptedEntry, MessageOf } from './types.js';

/** True while a lease that this replica granted keeps it from voting for `candidate`. */
export function boundByLease(state: PaxosState, candidate: number): boolean {
  return state.now_ms <= state.grant.until_ms && state.grant.to !== candidate;
}

/** Replies whether this replica would promise a ballot to `candidate`. Changes no state. */
export function onPreVote(state: PaxosState, candidate: number, round: number, chosen_through: number): void {
  const lagging = chosen_through + state.config.options.candidate_lag_max < state.chosen_through;
  const granted = state.voting && !lagging && !boundByLease(state, candidate);
  state.send(candidate, { type: 'pre_vote_reply', round, granted, promised: state.promised });
}

/** Phase 1b. A prepare gets no reply while another member holds this replica's grant; the candidate retries. */
export function onPrepare(state: PaxosState, candidate: number, ballot: Ballot, known_through: number): void {
  assert(replicaOf(ballot) === candidate, 'a candidate must prepare its own ballot');
  if (!state.voting) return;
  if (ballot < state.promised) {
    state.send(candidate, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  if (boundByLease(state, candidate)) return;
  promise(state, candidate, ballot, known_through);
}

/** Writes a promise; `onPromiseDurable` sends the reply. `known_through` is the candidate's commit index. */
export function promise(state: PaxosState, candidate: number, ballot: Ballot, known_through: number): void {
  assert(ballot >= state.promised, 'the promised ballot must not decrease');
  if (ballot > state.promised) state.leader = null;
  state.promised = ballot;
  observeBallot(state, ballot);
  // Give the candidate time to finish: starting an election here would supersede this promise before it is durable.
  if (candidate !== state.config.self) {
    const until_ms = state.now_ms + state.election_timeout_ms + state.jitter();
    state.election_at_ms = Math.max(state.election_at_ms, until_ms);
  }
  state.write({ type: 'promise', ballot }, { type: 'promised', ballot, candidate, known_through });
}

/** The values accepted above both the local commit index and `known_through`, for phase 1b. */
export function acceptedAbove(state: PaxosState, known_through: number): AcceptedEntry[] {
  const entries: AcceptedEntry[] = [];
  for (const [instance, { ballot, value }] of state.entries) {
    if (instance > Math.max(state.chosen_through, known_through)) entries.push({ instance, ballot, value });
  }
  return entries;
}

/**
 * Sends a durable promise to the candidate, unless a higher ballot was promised in the meantime. Omits the values that
 * the candidate knows to be chosen: a lagging acceptor may hold many, and sending them would delay the election.
 */
export function onPromiseDurable(state: PaxosState, candidate: number, ballot: Ballot, known_through: number): void {
  if (state.promised !== ballot || !state.voting) return;
  const entries = acceptedAbove(state, known_through);
  state.send(candidate, { type: 'promise', ballot, chosen_through: state.chosen_through, entries });
}

/** Phase 2b: accepts a leader's value, unless a higher ballot was promised. */
export function onAccept(state: PaxosState, leader: number, message: MessageOf<'accept'>): void {
  const { ballot, instance, value, chosen_through } = message;
  if (!state.voting) {
    followWithoutVote(state, leader, ballot, chosen_through);
    return;
  }
  if (ballot < state.promised) {
    state.send(leader, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  observeBallot(state, ballot);
  state.leader = leader;
  if (ballot > state.promised) {
    state.promised = ballot;
    state.write({ type: 'promise', ballot }, null);
  }
  // Update the commit index first, so that this value's log record carries the new index.
  updateCommitIndex(state, leader, ballot, chosen_through);
  if (accept(state, leader, ballot, instance, value)) {
    state.send(leader, { type: 'accepted', ballot, instances: [instance] });
  }
  // If the value arrived late, the commit index may already cover it.
  advanceChosen(state);
}

/**
 * Handles a leader's accept or heartbeat on a non-voting replica, which only tracks the leader and its commit index.
 */
function followWithoutVote(state: PaxosState, leader: number, ballot: Ballot, chosen_through: number): void {
  if (ballot >= state.highest_seen) state.leader = leader;
  state.election_at_ms = state.now_ms + state.extended(state.config.options.lease_ms) + state.jitter();
  observeBallot(state, ballot);
  updateCommitIndex(state, leader, ballot, chosen_through);
}

/**
 * Accepts a value. Returns true if the reply need not wait for the disk: the value is already durable, or the instance
 * is known to be chosen. A chosen value is never replaced. Replying is still safe, because a leader that proposes a
 * different value is stale, and the majority that chose the value will reject it.
 */
export function accept(
  state: PaxosState,
  leader: number,
  ballot: Ballot,
  instance: number,
  value: Uint8Array,
): boolean {
  assert(ballot >= state.promised, 'a ballot below the promise must not be accepted');
  if (instance <= state.applied_through) return true;
  const existing = state.entries.get(instance);
  if (existing?.chosen === true) return true;
  if (existing !== undefined && existing.ballot === ballot) return existing.durable;
  // Two kinds of value are exempt from the memory limit: the next instance, because applying it is what frees memory,
  // and a leader's own values, because the leader checks the limit before it proposes.
  const needed = instance === state.chosen_through + 1 || leader === state.config.self;
  if (!needed && state.entries_bytes + value.length > state.config.options.accepted_ahead_bytes_max) return false;
  state.putEntry(instance, { ballot, value, durable: false, chosen: false });
  state.write(
    { type: 'entry', instance, ballot, chosen_through: state.chosen_through, value },
    { type: 'accepted', instance, ballot, leader },
  );
  return false;
}

/** Marks an accepted value as durable, and applies it if it is chosen and next in order. */
export function onAcceptedDurable(state: PaxosState, instance: number, ballot: Ballot): void {
  const entry = state.entries.get(instance);
  if (entry !== undefined && entry.ballot === ballot) entry.durable = true;
  applyChosen(state);
}

/** Handles a heartbeat: takes the leader's commit index and grants its lease if possible. */
export function onHeartbeat(state: PaxosState, leader: number, message: MessageOf<'heartbeat'>): void {
  const { ballot, sent_at_ms, lease_ms, chosen_through, applied_through } = message;
  if (!state.voting) {
    followWithoutVote(state, leader, ballot, chosen_through);
    answerHeartbeat(state, { leader, ballot, sent_at_ms, lease_ms, applied_through }, 0);
    return;
  }
  if (ballot < state.promised) {
    state.send(leader, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  if (boundByLease(state, leader)) return;
  // A heartbeat can change the role but is not a promise. Only prepare and accept raise the durable promise.
  observeBallot(state, ballot);
  state.leader = leader;
  // Update the commit index first, so that the reply reports the resulting progress.
  updateCommitIndex(state, leader, ballot, chosen_through);
  grantLease(state, { leader, ballot, sent_at_ms, lease_ms, applied_through });
}

/**
 * Grants a lease, but never for longer than the maximum in the durable `longest_grant` record. Individual grants are
 * not persisted, so a restarted replica honours them by not voting for that maximum time. While a higher maximum is
 * being written, the old maximum is granted, so that a slow disk does not make the leader's lease expire.
 */
export function grantLease(state: PaxosState, request: LeaseRequest): void {
  if (request.lease_ms > state.written_grant_ms) {
    const { lease_ms } = request;
    state.written_grant_ms = lease_ms;
    state.write({ type: 'longest_grant', lease_ms }, { type: 'longest_grant', lease_ms, request });
  }
  const granted_ms = Math.min(request.lease_ms, state.longest_grant_ms);
  if (granted_ms === 0) return;
  if (request.ballot < state.promised || boundByLease(state, request.leader) || !state.voting) return;
  const until_ms = state.now_ms + granted_ms + state.config.options.lease_margin_ms;
  if (state.grant.until_ms <= until_ms) shortenRestartWait(state, granted_ms);
  const { ballot } = request;
  // Keep the leader's newest ballot. If a late heartbeat lowered it, a `release` message for the old ballot would also
  // end the grants made for the newer ballot.
  const newest = state.grant.to === request.leader && state.grant.ballot > ballot ? state.grant.ballot : ballot;
  state.grant = { to: request.leader, ballot: newest, until_ms: Math.max(until_ms, state.grant.until_ms) };
  state.election_at_ms = state.grant.until_ms + state.jitter();
  state.failed_elections = 0;
  const { leader, sent_at_ms } = request;
  if (leader !== state.config.self) {
    state.had_grace = false;
    answerHeartbeat(state, request, granted_ms);
  } else if (state.role.type === 'leader' && state.role.ballot === ballot) {
    recordGrant(state, state.role, leader, sent_at_ms, granted_ms);
  }
}

/**
 * Lowers the maximum in the `longest_grant` record to `lease_ms`, which shortens the wait after a restart. The caller
 * has checked that no current grant ends later than a new grant of `lease_ms` would.
 */
function shortenRestartWait(state: PaxosState, lease_ms: number): void {
  // Do nothing while a write of a higher maximum is in flight. Its completion would raise the limit in memory again,
  // although the disk would end up with the lower maximum.
  if (lease_ms >= state.longest_grant_ms || state.written_grant_ms > state.longest_grant_ms) return;
  // The write may reach the disk at any moment, so the lower limit applies immediately.
  state.longest_grant_ms = lease_ms;
  state.written_grant_ms = lease_ms;
  state.write({ type: 'longest_grant', lease_ms }, null);
}

/** Replies to a heartbeat with a grant of `granted_ms`, or with none if that is 0. */
function answerHeartbeat(state: PaxosState, request: LeaseRequest, granted_ms: number): void {
  const { leader, ballot, sent_at_ms, applied_through } = request;
  // `chain` is the running checksum of all values up to `instance`. The leader compares it to detect divergence.
  const { instance, chain } = linkFor(state, applied_through);
  const reply = { type: 'heartbeat_reply', ballot, sent_at_ms, granted: granted_ms > 0, instance, chain } as const;
  const isShortened = granted_ms > 0 && granted_ms < request.lease_ms;
  state.send(leader, isShortened ? { shortened_to_ms: Math.floor(granted_ms), ...reply } : reply);
}

/** Enables or disables voting. A leader or candidate that loses its vote steps down. */
export function onVoting(state: PaxosState, allowed: boolean): void {
  state.voting = allowed;
  if (!allowed && state.role.type !== 'follower') stepDown(state);
}

/** Ends this replica's grant for `ballot`, whose leader has given up the lease. */
export function endGrant(state: PaxosState, ballot: Ballot): void {
  if (state.grant.ballot !== ballot) return;
  state.grant.until_ms = Number.NEGATIVE_INFINITY;
  state.released_at_ms = state.now_ms;
  // Give the leader's successor time to win before starting an election here.
  state.election_at_ms = state.now_ms + state.extended(state.config.options.election_timeout_ms) + state.jitter();
}

/**
 * Whether the leader of `ballot` has released this replica's grant. A new grant to that leader would block the election
 * of its successor.
 */
export function wasReleased({ grant }: PaxosState, ballot: Ballot): boolean {
  return grant.ballot === ballot && grant.until_ms === Number.NEGATIVE_INFINITY;
}

/** Records that `ballot` is in use. A pre-candidate steps down, as does a leader or candidate with a lower ballot. */
function observeBallot(state: PaxosState, ballot: Ballot): void {
  if (ballot > state.highest_seen) state.highest_seen = ballot;
  const { role } = state;
  if (
    role.type === 'pre_candidate' ||
    ((role.type === 'candidate' || role.type === 'leader') && role.ballot < ballot)
  ) {
    stepDown(state);
  }
}

/** The acceptor: promises, acceptances and lease grants. Nothing it says leaves before the disk holds it. */
import { assert } from '../../errors.js';
import { type Ballot, replicaOf } from './ballot.js';
import { linkFor } from './divergence.js';
import { advanceChosen, applyChosen, heedClaim } from './learner.js';
import { type GroupState, type LeaseRequest, noteGrant } from './state.js';
import type { AcceptedEntry, Message } from './types.js';

/** True while a lease that this replica granted keeps it from voting for `candidate`. */
export function boundByLease(state: GroupState, candidate: number): boolean {
  return state.now_ms <= state.grant.until_ms && state.grant.to !== candidate;
}

/** Answers "would you promise?" without changing anything. */
export function onPreVote(state: GroupState, candidate: number, round: number, chosen_through: number): void {
  const lagging = chosen_through + state.config.options.candidate_lag_max < state.chosen_through;
  const granted = state.voting && !lagging && !boundByLease(state, candidate);
  state.send(candidate, { type: 'pre_vote_reply', round, granted, promised: state.promised });
}

/** Phase 1b. A prepare that meets a live lease is left unanswered: the candidate tries again. */
export function onPrepare(state: GroupState, candidate: number, ballot: Ballot, known_through: number): void {
  assert(replicaOf(ballot) === candidate, 'a candidate prepares its own ballot');
  if (!state.voting) return;
  if (ballot < state.promised) {
    state.send(candidate, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  if (boundByLease(state, candidate)) return;
  promise(state, candidate, ballot, known_through);
}

/** Records a promise; `onPromised` tells the candidate, which knows what is chosen up to `known_through`, when it is durable. */
export function promise(state: GroupState, candidate: number, ballot: Ballot, known_through: number): void {
  assert(ballot >= state.promised, 'promises never go back');
  if (ballot > state.promised) state.leader = null;
  state.promised = ballot;
  submit(state, ballot);
  // Its election gets the time that it takes: a higher ballot would make this promise void before it is durable.
  if (candidate !== state.config.self) {
    const until_ms = state.now_ms + state.election_timeout_ms + state.jitter();
    state.election_at_ms = Math.max(state.election_at_ms, until_ms);
  }
  state.write({ type: 'promise', ballot }, { type: 'promised', ballot, candidate, known_through });
}

/** The values accepted above the chosen prefix and `known_through`, for phase 1b. */
export function acceptedAbove(state: GroupState, known_through: number): AcceptedEntry[] {
  const entries: AcceptedEntry[] = [];
  for (const [instance, { ballot, value }] of state.entries) {
    if (instance > Math.max(state.chosen_through, known_through)) entries.push({ instance, ballot, value });
  }
  return entries;
}

/**
 * The promise is durable: tell the candidate, unless a higher one was given meanwhile. Without what the candidate knows to be chosen: who
 * lags may hold much of that, and the election would wait for it to travel.
 */
export function onPromised(state: GroupState, candidate: number, ballot: Ballot, known_through: number): void {
  if (state.promised !== ballot || !state.voting) return;
  const entries = acceptedAbove(state, known_through);
  state.send(candidate, { type: 'promise', ballot, chosen_through: state.chosen_through, entries });
}

/** Phase 2b. */
export function onAccept(state: GroupState, leader: number, message: Message & { type: 'accept' }): void {
  const { ballot, instance, value, chosen_through } = message;
  if (!state.voting) {
    follow(state, leader, ballot, chosen_through);
    return;
  }
  if (ballot < state.promised) {
    state.send(leader, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  submit(state, ballot);
  state.leader = leader;
  if (ballot > state.promised) {
    state.promised = ballot;
    state.write({ type: 'promise', ballot }, null);
  }
  // First what is chosen, so that the record of this value says so, too.
  heedClaim(state, leader, ballot, chosen_through);
  if (accept(state, leader, ballot, instance, value)) {
    state.send(leader, { type: 'accepted', ballot, instances: [instance] });
  }
  // The claim may cover the value: it may have come late.
  advanceChosen(state);
}

/** Learns from a leader without a vote. */
function follow(state: GroupState, leader: number, ballot: Ballot, chosen_through: number): void {
  if (ballot >= state.highest_seen) state.leader = leader;
  state.election_at_ms = state.now_ms + state.extended(state.config.options.lease_ms) + state.jitter();
  submit(state, ballot);
  heedClaim(state, leader, ballot, chosen_through);
}

/**
 * Accepts a value; true if the answer need not wait for the disk: it is held durably already, or the instance is known to
 * be chosen. In that case the value stays what it is: a leader that proposes another one is outdated, and the majority
 * that chose will not accept from it.
 */
export function accept(
  state: GroupState,
  leader: number,
  ballot: Ballot,
  instance: number,
  value: Uint8Array,
): boolean {
  assert(ballot >= state.promised, 'no ballot below the promise is accepted');
  if (instance <= state.applied_through) return true;
  const held = state.entries.get(instance);
  if (held?.chosen === true) return true;
  if (held !== undefined && held.ballot === ballot) return held.durable;
  // The next instance is always taken, or nothing would ever make room; a leader bounds itself by its window.
  const needed = instance === state.chosen_through + 1 || leader === state.config.self;
  if (!needed && state.entries_bytes + value.length > state.config.options.accepted_ahead_bytes_max) return false;
  state.putEntry(instance, { ballot, value, durable: false, chosen: false });
  state.write(
    { type: 'entry', instance, ballot, chosen_through: state.chosen_through, value },
    { type: 'accepted', instance, ballot, leader },
  );
  return false;
}

/** An acceptance reached the disk. */
export function onAcceptedDurable(state: GroupState, instance: number, ballot: Ballot): void {
  const entry = state.entries.get(instance);
  if (entry !== undefined && entry.ballot === ballot) entry.durable = true;
  applyChosen(state);
}

/** A leader asks for its lease and tells what is chosen. */
export function onHeartbeat(state: GroupState, leader: number, message: Message & { type: 'heartbeat' }): void {
  const { ballot, sent_at_ms, lease_ms, chosen_through, applied_through } = message;
  if (!state.voting) {
    follow(state, leader, ballot, chosen_through);
    answerHeartbeat(state, { leader, ballot, sent_at_ms, lease_ms, applied_through }, 0);
    return;
  }
  if (ballot < state.promised) {
    state.send(leader, { type: 'reject', ballot, promised: state.promised });
    return;
  }
  if (boundByLease(state, leader)) return;
  // A heartbeat moves the role alone; promises are given to prepare and accept, which the disk records.
  submit(state, ballot);
  state.leader = leader;
  // First what is chosen, so that the answer tells of it.
  heedClaim(state, leader, ballot, chosen_through);
  grantLease(state, { leader, ballot, sent_at_ms, lease_ms, applied_through });
}

/**
 * Grants a lease, but none longer than the length on disk: after a restart a replica does not remember its grants, only
 * how long to wait. While a longer length is being written it grants the old one, so that a slow disk costs no lease.
 */
export function grantLease(state: GroupState, request: LeaseRequest): void {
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
  // A late heartbeat must not let the release of its older ballot end the grants for a newer one.
  const newest = state.grant.to === request.leader && state.grant.ballot > ballot ? state.grant.ballot : ballot;
  state.grant = { to: request.leader, ballot: newest, until_ms: Math.max(until_ms, state.grant.until_ms) };
  state.election_at_ms = state.grant.until_ms + state.jitter();
  state.failed_elections = 0;
  const { leader, sent_at_ms } = request;
  if (leader !== state.config.self) {
    state.had_grace = false;
    answerHeartbeat(state, request, granted_ms);
  } else if (state.role.type === 'leader' && state.role.ballot === ballot) {
    noteGrant(state, state.role, leader, sent_at_ms, granted_ms);
  }
}

/** Lowers the length on disk to `lease_ms`. The caller has checked that no running grant outlasts one of that length. */
function shortenRestartWait(state: GroupState, lease_ms: number): void {
  // The completion of a pending longer write would allow grants that the disk no longer covers.
  if (lease_ms >= state.longest_grant_ms || state.written_grant_ms > state.longest_grant_ms) return;
  // The write may reach the disk at any moment, so the lower limit holds from now on.
  state.longest_grant_ms = lease_ms;
  state.written_grant_ms = lease_ms;
  state.write({ type: 'longest_grant', lease_ms }, null);
}

/** Replies to a heartbeat with a grant of `granted_ms`, or with none if that is 0. */
function answerHeartbeat(state: GroupState, request: LeaseRequest, granted_ms: number): void {
  const { leader, ballot, sent_at_ms, applied_through } = request;
  const { instance, chain } = linkFor(state, applied_through);
  const reply = { type: 'heartbeat_reply', ballot, sent_at_ms, granted: granted_ms > 0, instance, chain } as const;
  const isShortened = granted_ms > 0 && granted_ms < request.lease_ms;
  state.send(leader, isShortened ? { shortened_to_ms: Math.floor(granted_ms), ...reply } : reply);
}

/** From now on this replica votes, or does not. */
export function onVoting(state: GroupState, allowed: boolean): void {
  state.voting = allowed;
  if (!allowed && state.role.type !== 'follower') stepDown(state);
}

/** The leader of `ballot` has given up its lease: the grant that belongs to it binds no longer. */
export function endGrant(state: GroupState, ballot: Ballot): void {
  if (state.grant.ballot !== ballot) return;
  state.grant.until_ms = Number.NEGATIVE_INFINITY;
  // Its successor gets its chance before anybody else stands.
  state.election_at_ms = state.now_ms + state.extended(state.config.options.election_timeout_ms) + state.jitter();
}

/** Whether the leader of `ballot` has released this replica's grant. Granting it again would block its successor. */
export function wasReleased({ grant }: GroupState, ballot: Ballot): boolean {
  return grant.ballot === ballot && grant.until_ms === Number.NEGATIVE_INFINITY;
}

/** Whoever led or stood for election under a lower ballot becomes a follower. */
function submit(state: GroupState, ballot: Ballot): void {
  if (ballot > state.highest_seen) state.highest_seen = ballot;
  const { role } = state;
  if (
    role.type === 'pre_candidate' ||
    ((role.type === 'candidate' || role.type === 'leader') && role.ballot < ballot)
  ) {
    stepDown(state);
  }
}

/** Gives up leadership or candidacy. Proposals that were not cut into an instance yet are refused. */
export function stepDown(state: GroupState): void {
  if (state.role.type === 'leader' && state.leader === state.config.self) state.leader = null;
  if (state.role.type === 'candidate') state.failed_elections += 1;
  state.role = { type: 'follower' };
  state.election_at_ms = Math.max(state.grant.until_ms, state.now_ms) + state.election_pause_ms;
  for (const proposal of state.waiting) state.refuse(proposal, 'NOT_MASTER');
  if (state.change !== null) state.refuse(state.change.proposal, 'NOT_MASTER');
  state.change = null;
  state.waiting.length = 0;
  state.waiting_bytes = 0;
}

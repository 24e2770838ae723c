/**
 * The leader's side of the lease: sends heartbeats, collects the grants, and gives the lease up. A grant is a voter's
 * reply to a heartbeat, in which it promises to vote for no other candidate for a limited time.
 */
import { endGrant, grantLease } from './acceptor.js';
import { compareChains } from './divergence.js';
import { appliedAt, type Leader, type PaxosState, recordGrant, stepDown } from './state.js';
import type { MessageOf } from './types.js';

/**
 * An idle leader may omit a heartbeat to a peer only if that peer's last grant is at most this many heartbeat intervals
 * old. The half interval allows for late ticks.
 */
const SKIP_GRANT_AGE_MAX = 1.5;
/**
 * A voter that has granted nothing for this many heartbeat intervals is assumed to be down. The value allows for an
 * idle leader, which sends each voter only every second heartbeat.
 */
const HEARTBEATS_MISSED = 3.5;

/** Sends a heartbeat, which requests the lease and announces the commit index. */
export function heartbeat(state: PaxosState, leader: Leader): void {
  const { options, self } = state.config;
  const { now_ms } = state;
  const { ballot } = leader;
  const isRecipient = heartbeatRecipients(state, leader);
  // Align the heartbeats of all groups on this replica, so that they share one frame, as do their replies.
  leader.heartbeat_at_ms = (Math.floor(now_ms / options.heartbeat_ms) + 1) * options.heartbeat_ms;
  const lease_ms = leader.requested.request(now_ms, state.lease.lengthAt(now_ms));
  const { chosen_through, applied_through } = state;
  leader.announced_through = chosen_through;
  grantLease(state, { leader: self, ballot, sent_at_ms: now_ms, lease_ms, applied_through });
  const message = { type: 'heartbeat', ballot, chosen_through, applied_through, sent_at_ms: now_ms, lease_ms } as const;
  for (const peer of state.members.others) if (isRecipient(peer)) state.send(peer, message);
}

/**
 * Selects the peers that get this heartbeat. A lease needs only a majority, so an idle leader alternates between two
 * halves of its peers. That halves the work of a server that leads many idle groups. A peer that did not grant the
 * previous heartbeat is never skipped. No peer is skipped if the commit index has changed, if an instance or a transfer
 * is in flight, or if the remaining responsive peers would not make a majority.
 */
function heartbeatRecipients(state: PaxosState, leader: Leader): (peer: number) => boolean {
  const { members, config, now_ms, chosen_through } = state;
  const round = Math.floor(now_ms / config.options.heartbeat_ms);
  const maySkip = (peer: number): boolean =>
    (members.others.indexOf(peer) + round) % 2 === 0 && grantedWithin(state, leader, peer, SKIP_GRANT_AGE_MAX);
  const isIdle = state.transfer === null && chosen_through === leader.announced_through && leader.in_flight.size === 0;
  const grants = (peer: number): boolean =>
    peer === config.self || (!maySkip(peer) && isResponsive(state, leader, peer));
  const skipsPeers = isIdle && state.isQuorumOfAll(grants);
  return (peer) => !skipsPeers || !maySkip(peer);
}

/** Records a peer's grant, round-trip time and applied index, and compares its checksum chain with the leader's. */
export function onHeartbeatReply(state: PaxosState, from: number, message: MessageOf<'heartbeat_reply'>): void {
  const { role } = state;
  if (role.type !== 'leader' || role.ballot !== message.ballot) return;
  if (message.granted) {
    const requested_ms = role.requested.at(message.sent_at_ms);
    const granted_ms = Math.min(requested_ms, message.shortened_to_ms ?? requested_ms);
    recordGrant(state, role, from, message.sent_at_ms, granted_ms);
    observeRenewal(state, role);
  }
  role.round_trips.set(from, state.now_ms - message.sent_at_ms);
  role.applied.set(from, Math.max(message.instance, appliedAt(role, from)));
  compareChains(state, role, from, message);
}

/**
 * Measures how late a majority renewed the lease. Only a renewal that arrives counts: silence may mean that the peers
 * are down or cut off, and a longer lease would then only delay the failover.
 */
function observeRenewal(state: PaxosState, leader: Leader): void {
  const previous_ms = leader.renewed_at_ms;
  const renewed_at_ms = state.members.reachedByAll(state.chosen_through, (id) => leader.granted.get(id)?.sent_at_ms);
  if (renewed_at_ms === null || (previous_ms !== null && renewed_at_ms <= previous_ms)) return;
  leader.renewed_at_ms = renewed_at_ms;
  state.had_grace = false;
  const due_ms = previous_ms === null ? renewed_at_ms : previous_ms + state.config.options.heartbeat_ms;
  state.lease.observe(state.now_ms, state.now_ms - due_ms);
}

/**
 * Invalidates the lease after a clock jump. Replies to earlier heartbeats are ignored too, because their age is
 * unknown.
 */
export function invalidateLease(state: PaxosState, leader: Leader): void {
  leader.granted.clear();
  leader.renewed_at_ms = null;
  leader.since_ms = state.now_ms;
  leader.clock_jumped_at_ms = state.now_ms;
  leader.heartbeat_at_ms = state.now_ms;
}

/**
 * When this replica's lease ends, or null if it is not the leader or no majority has granted one. During a membership
 * change the lease needs a majority of both the old and the new configuration, because either may elect the next
 * leader.
 */
export function leaseUntil(state: PaxosState): number | null {
  const { role } = state;
  if (role.type !== 'leader') return null;
  return state.members.reachedByAll(state.chosen_through, (id) => role.granted.get(id)?.until_ms);
}

/**
 * Whether this replica is a majority by itself. No other leader can be elected without its promise, so its lease need
 * not be current.
 */
export function isSoleVoter(state: PaxosState): boolean {
  return state.isQuorumOfAll((id) => id === state.config.self);
}

/** Whether `peer` granted one of this leader's recent heartbeats. */
export function isResponsive(state: PaxosState, leader: Leader, peer: number): boolean {
  return grantedWithin(state, leader, peer, HEARTBEATS_MISSED);
}

/** Whether `peer` granted a heartbeat that was sent within the last `intervals` heartbeat intervals. */
function grantedWithin(state: PaxosState, leader: Leader, peer: number, intervals: number): boolean {
  const sent_at_ms = leader.granted.get(peer)?.sent_at_ms ?? Number.NEGATIVE_INFINITY;
  return sent_at_ms >= state.now_ms - intervals * state.config.options.heartbeat_ms;
}

/**
 * Steps down, releases all grants, and asks `to` (unless null) to take over. Stepping down comes first, so this replica
 * has stopped serving before any peer learns that its grant has ended. It never leads with this ballot again, so a late
 * grant has no effect.
 */
export function giveUpLease(state: PaxosState, leader: Leader, to: number | null): void {
  const { ballot } = leader;
  state.transfer = null;
  stepDown(state);
  endGrant(state, ballot);
  for (const peer of state.members.others) {
    state.send(peer, peer === to ? { type: 'take_over', ballot } : { type: 'release', ballot });
  }
}

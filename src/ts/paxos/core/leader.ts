/** The leader: cuts waiting proposals into instances, has them accepted, keeps its lease. */
import { assert } from '../../errors.js';
import { accept, grantLease, stepDown } from './acceptor.js';
import type { Ballot } from './ballot.js';
import { compareChains } from './divergence.js';
import { advanceChosen, fetchGap } from './learner.js';
import { RequestedLengths } from './lease_length.js';
import { MEMBERS_DELAY } from './members.js';
import { type GroupState, type Leader, lastGrantedAt, noteGrant, type Role } from './state.js';
import { bestSuccessor, giveUpLease, isResponsive } from './transfer.js';
import type { AcceptedEntry, Message, Proposal } from './types.js';
import { batchValue, membersValue, noopValue } from './value.js';

/** A peer that rests was asked so many intervals ago at most, as they are kept to a tick. */
const ASKED_BEFORE = 1.5;

/**
 * Takes over with a majority's promises. Above the highest chosen prefix among them, each instance is proposed again
 * with the value accepted at the highest ballot, or with a no-operation ("Paxos Made Simple", sections 2.2 and 3); the
 * chosen values below it are fetched from the replica that holds them.
 */
export function becomeLeader(state: GroupState, candidate: Role & { type: 'candidate' }): void {
  const { self } = state.config;
  const { ballot } = candidate;
  let source = self;
  let chosen_through = state.chosen_through;
  const best = new Map<number, AcceptedEntry>();
  let last = 0;
  for (const [from, promised] of candidate.promises) {
    if (promised.chosen_through > chosen_through) {
      source = from;
      chosen_through = promised.chosen_through;
    }
    for (const entry of promised.entries) {
      const rival = best.get(entry.instance);
      if (rival === undefined || entry.ballot > rival.ballot) best.set(entry.instance, entry);
      last = Math.max(last, entry.instance);
    }
  }
  last = Math.max(last, chosen_through);
  for (const instance of best.keys()) if (instance <= chosen_through) best.delete(instance);
  const leader: Leader = {
    type: 'leader',
    ballot,
    promised_by: new Set(candidate.promises.keys()),
    prepared_above: chosen_through,
    next_instance: chosen_through + 1,
    recovered: best,
    changing: false,
    barrier: last,
    in_flight: new Map(),
    granted: new Map(),
    requested: new RequestedLengths(state.config.options.lease_ms),
    renewed_at_ms: null,
    resumed_at_ms: Number.NEGATIVE_INFINITY,
    round_trips: new Map(),
    applied: new Map(),
    comparisons: new Map(),
    since_ms: state.now_ms,
    void_until_ms: Number.NEGATIVE_INFINITY,
    heartbeat_at_ms: state.now_ms,
    applied_through: state.applied_through,
    applied_at_ms: state.now_ms,
    told_through: chosen_through,
  };
  state.role = leader;
  state.leader = self;
  state.claim = { from: source, ballot, through: chosen_through };
  state.fetch_sent_at_ms = null;
  state.fetch_misses = 0;
  state.gap_since_ms = Number.NEGATIVE_INFINITY;
  flushProposals(state);
  tickLeader(state);
}

/** Periodic work of a leader. */
export function tickLeader(state: GroupState): void {
  const { role, now_ms } = state;
  const { options } = state.config;
  if (role.type !== 'leader') return;
  const lease_until_ms = leaseUntil(state) ?? Number.NEGATIVE_INFINITY;
  if (now_ms - Math.max(lease_until_ms, role.since_ms, role.resumed_at_ms) > state.extended(options.lease_ms)) {
    // No majority follows; whoever asks here should hear it instead of waiting for a timeout.
    stepDown(state);
    return;
  }
  if (now_ms >= role.heartbeat_at_ms || state.transfer !== null) heartbeat(state, role);
  fetchGap(state);
  for (const [instance, flight] of role.in_flight) {
    if (now_ms - flight.sent_at_ms < options.retransmit_ms) continue;
    flight.sent_at_ms = now_ms;
    sendAccept(state, role, instance, flight.acceptors);
  }
  giveWayIfBehind(state, role);
  giveWayIfStuck(state);
}

/**
 * Who lacks chosen values serves nobody until they are here. If that takes long, whoever holds them shall lead; if that one went
 * away or is a learner, the promises of the next election find them elsewhere. Until somebody leads nobody is named: clients would be
 * sent to one that sends them back.
 */
function giveWayIfBehind(state: GroupState, leader: Leader): void {
  const { claim, chosen_through, now_ms, config } = state;
  if (chosen_through >= claim.through) return;
  if (now_ms - leader.since_ms <= state.extended(2 * config.options.fetch_timeout_ms)) return;
  giveUpLease(state, leader, state.isVoter(claim.from) ? claim.from : null);
  state.emit({ type: 'gave_way', to: claim.from, missing: claim.through - chosen_through });
}

/**
 * A leader whose disk hangs keeps its lease, as heartbeats need no disk, and answers nobody: what the others choose it does not apply.
 * Another one shall lead, if there is any.
 */
function giveWayIfStuck(state: GroupState): void {
  const { role, applied_through, chosen_through, now_ms, config } = state;
  if (role.type !== 'leader') return;
  const timeout_ms = state.extended(2 * Math.max(config.options.fetch_timeout_ms, config.options.heartbeat_ms));
  if (applied_through === chosen_through || applied_through > role.applied_through) {
    role.applied_through = applied_through;
    role.applied_at_ms = now_ms;
  } else if (now_ms - role.applied_at_ms > timeout_ms) {
    const to = bestSuccessor(state, role);
    if (to === null) return;
    giveUpLease(state, role, to);
    state.emit({ type: 'gave_way', to, missing: 0 });
  }
}

/** Asks for the lease, tells what is chosen. */
export function heartbeat(state: GroupState, leader: Leader): void {
  const { options, self } = state.config;
  const { now_ms } = state;
  const { ballot } = leader;
  const askedNow = whoIsAsked(state, leader);
  // All groups of a replica at the same times: their heartbeats share a frame, and so do the answers.
  leader.heartbeat_at_ms = (Math.floor(now_ms / options.heartbeat_ms) + 1) * options.heartbeat_ms;
  const lease_ms = leader.requested.request(now_ms, state.lease.lengthAt(now_ms));
  const { chosen_through, applied_through } = state;
  leader.told_through = chosen_through;
  grantLease(state, { leader: self, ballot, sent_at_ms: now_ms, lease_ms, applied_through });
  const message = { type: 'heartbeat', ballot, chosen_through, applied_through, sent_at_ms: now_ms, lease_ms } as const;
  for (const peer of state.members.others) if (askedNow(peer)) state.send(peer, message);
}

/**
 * A lease takes a majority, not all. Of a group at rest each peer that granted the last time it was asked is asked every second time,
 * one half of them in turn with the other: half the work, as a server leads many such groups. Whoever does not answer is asked each
 * time, and all are if there is something to tell or if those of this time that answer are no majority.
 */
function whoIsAsked(state: GroupState, leader: Leader): (peer: number) => boolean {
  const { members, config, now_ms, chosen_through } = state;
  const { heartbeat_ms } = config.options;
  const round = Math.floor(now_ms / heartbeat_ms);
  const mayRest = (peer: number): boolean =>
    (members.others.indexOf(peer) + round) % 2 === 0 &&
    lastGrantedAt(leader, peer) >= now_ms - ASKED_BEFORE * heartbeat_ms;
  const atRest = state.transfer === null && chosen_through === leader.told_through && leader.in_flight.size === 0;
  const grants = (peer: number): boolean =>
    peer === config.self || (!mayRest(peer) && isResponsive(state, leader, peer));
  const suffices = atRest && state.isQuorumOfAll(grants);
  return (peer) => !suffices || !mayRest(peer);
}

export function onHeartbeatReply(
  state: GroupState,
  from: number,
  message: Message & { type: 'heartbeat_reply' },
): void {
  const { role } = state;
  if (role.type !== 'leader' || role.ballot !== message.ballot) return;
  if (message.granted) {
    const requested_ms = role.requested.at(message.sent_at_ms);
    const granted_ms = Math.min(requested_ms, message.shortened_to_ms ?? requested_ms);
    noteGrant(state, role, from, message.sent_at_ms, granted_ms);
    observeRenewal(state, role);
  }
  role.round_trips.set(from, state.now_ms - message.sent_at_ms);
  role.applied.set(from, Math.max(message.instance, role.applied.get(from) ?? 0));
  compareChains(state, role, from, message);
}

/**
 * Measures how late a majority renewed the lease. Only a renewal that arrives counts: silence may mean that the peers are
 * down or cut off, and a longer lease would then only delay the failover.
 */
function observeRenewal(state: GroupState, leader: Leader): void {
  const previous_ms = leader.renewed_at_ms;
  const renewed_at_ms = state.members.reachedByAll(state.chosen_through, (id) => leader.granted.get(id)?.sent_at_ms);
  if (renewed_at_ms === null || (previous_ms !== null && renewed_at_ms <= previous_ms)) return;
  leader.renewed_at_ms = renewed_at_ms;
  state.had_grace = false;
  const due_ms = previous_ms === null ? renewed_at_ms : previous_ms + state.config.options.heartbeat_ms;
  state.lease.observe(state.now_ms, state.now_ms - due_ms);
}

/** The lease is void, and so are the answers to heartbeats that are under way: nobody knows how old they are. */
export function voidLease(state: GroupState, leader: Leader): void {
  leader.granted.clear();
  leader.renewed_at_ms = null;
  leader.since_ms = state.now_ms;
  leader.void_until_ms = state.now_ms;
  leader.heartbeat_at_ms = state.now_ms;
}

/**
 * Until when this replica holds the lease: as long as it may rely on the grants of a majority.
 * With a change of the members on its way it takes a majority of the old and of the new ones: either may
 * elect the next leader. Null if it does not lead.
 */
export function leaseUntil(state: GroupState): number | null {
  const { role } = state;
  if (role.type !== 'leader') return null;
  return state.members.reachedByAll(state.chosen_through, (id) => role.granted.get(id)?.until_ms);
}

/** Queues a proposal, or refuses it at once. */
export function onPropose(state: GroupState, proposal: Proposal): void {
  const { options } = state.config;
  if (state.role.type !== 'leader') {
    state.refuse(proposal, state.leader === null ? 'NO_MASTER' : 'NOT_MASTER');
  } else if (proposal.bytes > options.command_bytes_max) {
    state.refuse(proposal, 'SIZE_TOO_LARGE');
  } else if (
    state.waiting.length >= options.waiting_max ||
    state.waiting_bytes + proposal.bytes > options.waiting_bytes_max
  ) {
    state.refuse(proposal, 'PROPOSE_FAST_REJECT');
  } else {
    state.waiting.push(proposal);
    state.waiting_bytes += proposal.bytes;
  }
}

/**
 * Proposes what can be proposed: first again what was accepted before this leadership, then what waits, cut into values
 * while the window has room. What does not fit gathers into larger batches.
 */
export function flushProposals(state: GroupState): void {
  const { role } = state;
  if (role.type !== 'leader') return;
  while (mayPropose(state, role, role.next_instance)) {
    const instance = role.next_instance;
    const value = instance <= role.barrier ? recoveredValue(role, instance) : nextValue(state, role, instance);
    if (value === null) return;
    role.next_instance += 1;
    role.recovered.delete(instance);
    proposeAt(state, role, instance, value);
  }
}

/** Whether this leader knows whose votes count at an instance, has promises of a majority of them, and belongs there. */
function mayPropose(state: GroupState, leader: Leader, instance: number): boolean {
  if (instance > state.chosen_through + MEMBERS_DELAY) return false;
  const { members, config } = state;
  return members.isVoter(instance, config.self) && members.isQuorum(instance, (id) => leader.promised_by.has(id));
}

function recoveredValue(leader: Leader, instance: number): Uint8Array {
  return leader.recovered.get(instance)?.value ?? noopValue(leader.ballot);
}

/** The next value, or null if nothing waits or there is no room. */
function nextValue(state: GroupState, leader: Leader, instance: number): Uint8Array | null {
  const { window_max, accepted_ahead_bytes_max } = state.config.options;
  const { in_flight, ballot } = leader;
  if (state.transfer !== null || in_flight.size >= window_max) return null;
  // What the others chose and the own disk does not take waits here too.
  const holds = in_flight.size > 0 || state.applied_through < state.chosen_through;
  if (holds && state.entries_bytes > accepted_ahead_bytes_max / 2) return null;
  if (state.change !== null) {
    const { proposal, roster } = state.change;
    state.change = null;
    leader.changing = true;
    state.pending.set(instance, { origin: ballot, proposals: [proposal], expired: new Set() });
    return membersValue(ballot, roster);
  }
  if (state.waiting.length > 0) {
    const batch = takeBatch(state);
    // Without their bytes, which are copied into the value.
    const proposals = batch.map(({ id, deadline_ms }) => ({ id, deadline_ms }));
    state.pending.set(instance, { origin: ballot, proposals, expired: new Set() });
    return batchValue(
      ballot,
      batch.map((proposal) => proposal.parts),
    );
  }
  return drivesMembersOn(state, instance) ? noopValue(ballot) : null;
}

/**
 * With nothing else to do, no-operations lead up to where new members govern, so that a change is done in an idle group,
 * too; and one more once all below is known to be chosen, so that this is on the disks of the new members.
 */
function drivesMembersOn({ members, chosen_through }: GroupState, instance: number): boolean {
  const { from } = members.newest;
  return instance < from || (instance === from && chosen_through === from - 1);
}

function takeBatch(state: GroupState): Proposal[] {
  const { batch_bytes_max } = state.config.options;
  let bytes = 0;
  let count = 0;
  for (const proposal of state.waiting) {
    if (count > 0 && bytes + proposal.bytes > batch_bytes_max) break;
    bytes += proposal.bytes;
    count += 1;
  }
  state.waiting_bytes -= bytes;
  return state.waiting.splice(0, count);
}

/** Phase 2a; the leader's own disk works while the others' do. */
function proposeAt(state: GroupState, leader: Leader, instance: number, value: Uint8Array): void {
  assert(!leader.in_flight.has(instance), 'a leader proposes one value for an instance');
  leader.in_flight.set(instance, { acceptors: new Set(), sent_at_ms: state.now_ms });
  const { ballot } = leader;
  const { chosen_through } = state;
  state.broadcast({ type: 'accept', ballot, instance, chosen_through, value });
  if (accept(state, state.config.self, ballot, instance, value)) {
    onAccepted(state, state.config.self, ballot, [instance]);
  }
}

function sendAccept(state: GroupState, leader: Leader, instance: number, except: ReadonlySet<number>): void {
  const entry = state.entries.get(instance);
  assert(entry !== undefined, 'a leader holds what it has in flight');
  const { ballot } = leader;
  const { chosen_through } = state;
  const { value } = entry;
  for (const peer of state.members.others) {
    if (!except.has(peer)) state.send(peer, { type: 'accept', ballot, instance, chosen_through, value });
  }
}

/** Phase 2b arrived. With a majority the instance is chosen. */
export function onAccepted(state: GroupState, from: number, ballot: Ballot, instances: readonly number[]): void {
  const { role } = state;
  if (role.type !== 'leader' || role.ballot !== ballot) return;
  for (const instance of instances) {
    const flight = role.in_flight.get(instance);
    if (flight === undefined) continue;
    flight.acceptors.add(from);
    const { acceptors } = flight;
    // Learned from elsewhere, or accepted by a majority of those that count there.
    if (instance > state.chosen_through && !state.members.isQuorum(instance, (id) => acceptors.has(id))) continue;
    role.in_flight.delete(instance);
    if (instance <= state.chosen_through) continue;
    const entry = state.entries.get(instance);
    assert(entry !== undefined, 'a leader holds what it has in flight');
    entry.chosen = true;
  }
  advanceChosen(state);
}

/** Gives up on proposals whose time is over. Those in flight may still be chosen. */
export function expireProposals(state: GroupState): void {
  // Deadlines are extended like the other timeouts while the lease is longer than usual.
  const now_ms = state.now_ms - state.extended(0);
  const expired = state.waiting.findIndex((proposal) => proposal.deadline_ms > now_ms);
  const count = expired < 0 ? state.waiting.length : expired;
  for (const proposal of state.waiting.splice(0, count)) {
    state.waiting_bytes -= proposal.bytes;
    state.refuse(proposal, 'PROPOSE_TIMEOUT');
  }
  if (state.change !== null && state.change.proposal.deadline_ms <= now_ms) {
    state.refuse(state.change.proposal, 'PROPOSE_TIMEOUT');
    state.change = null;
  }
  for (const pending of state.pending.values()) {
    // Deadlines ascend: where the first has time left, all have.
    const [first] = pending.proposals;
    if (first === undefined || first.deadline_ms > now_ms) continue;
    for (const proposal of pending.proposals) {
      if (proposal.deadline_ms <= now_ms && !pending.expired.has(proposal.id)) {
        pending.expired.add(proposal.id);
        state.refuse(proposal, 'PROPOSE_TIMEOUT');
      }
    }
  }
}

/** Leader election: a pre-vote, then phase 1 for all instances at once. */
import { acceptedAbove, boundByLease, promise } from './acceptor.js';
import { type Ballot, NO_BALLOT, nextBallot } from './ballot.js';
import { becomeLeader } from './leader.js';
import { leaseUntil } from './lease.js';
import { type PaxosState, stepDown } from './state.js';
import type { AcceptedEntry, MessageOf } from './types.js';

/** A new group's other voters campaign after this many election timeouts, in case its first leader has failed. */
const FIRST_LEADER_TIMEOUTS = 8;

/** Leaves the first election to the replica that leader balancing would choose, which saves a transfer. */
export function onFirstLeader(state: PaxosState, is_self: boolean): void {
  if (state.highest_seen !== NO_BALLOT) return;
  state.is_first_leader = is_self;
  const wait_ms = FIRST_LEADER_TIMEOUTS * state.config.options.election_timeout_ms + state.jitter();
  state.election_at_ms = state.now_ms + (is_self ? 0 : wait_ms);
}

/** Whether this replica repeats its pre-vote in every tick, because its peers start to vote a moment later. */
export function awaitsFirstVotes(state: PaxosState): boolean {
  return state.is_first_leader && state.highest_seen === NO_BALLOT && state.role.type === 'pre_candidate';
}

/**
 * Starts an election once the election timer and the lease that this replica granted have expired, and abandons an
 * election that has timed out.
 */
export function tickElection(state: PaxosState): void {
  const { role, now_ms } = state;
  if (role.type === 'leader') return;
  if (role.type === 'follower') {
    if (now_ms < electionDueAt(state) || boundByLease(state, state.config.self)) return;
    state.leader = null;
    if (isActiveVoter(state)) {
      if (state.removed) return;
      if (state.may_lead) startPreVote(state);
      else announceWithoutCampaign(state);
    } else if (state.voting && state.members.isExcluded(state.chosen_through, state.config.self)) {
      if (!state.removed) announceWithoutCampaign(state);
    } else {
      fetchWithoutLeader(state);
    }
  } else if (now_ms >= role.until_ms) {
    stepDown(state);
  } else if (awaitsFirstVotes(state)) {
    state.broadcast({ type: 'pre_vote', round: state.pre_vote_round, chosen_through: state.chosen_through });
  }
}

function isActiveVoter(state: PaxosState): boolean {
  return state.voting && state.isVoter(state.config.self);
}

/** A replica that is missing chosen values could not serve yet, so it lets the others campaign first. */
function electionDueAt({ election_at_ms, chosen_through, commit_index, config }: PaxosState): number {
  return chosen_through < commit_index.through ? election_at_ms + config.options.election_timeout_ms : election_at_ms;
}

/**
 * Fetches chosen values from each peer in turn while no leader is known. A new member does not vote until it has
 * applied the change that made it a voter, but without its vote the group may be unable to elect a leader that would
 * send it that change. A restarted voter whose log does not show its promotion yet needs this too: if it has since been
 * removed, no leader contacts it.
 */
function fetchWithoutLeader(state: PaxosState): void {
  const { others } = state.members;
  const source = others[state.leaderless_fetches % others.length];
  if (source === undefined) return;
  state.leaderless_fetches += 1;
  state.election_at_ms = state.now_ms + state.config.options.fetch_timeout_ms + state.jitter();
  state.send(source, { type: 'fetch', from: state.chosen_through + 1, through: Number.MAX_SAFE_INTEGER });
}

/**
 * Fetches from a peer whose pre-vote shows a higher commit index, if this replica has no leader and cannot get that
 * peer's vote. The members that a lagging replica knows may all have been removed, so that only this peer can tell it
 * that it is a voter. A voter may also need the vote of a peer that cannot lead, such as a removed one.
 */
export function fetchFromCandidate(state: PaxosState, candidate: number, chosen_through: number): void {
  const lag_max = isActiveVoter(state) ? state.config.options.candidate_lag_max : 0;
  if (state.leader !== null || chosen_through <= state.chosen_through + lag_max) return;
  state.send(candidate, { type: 'fetch', from: state.chosen_through + 1, through: chosen_through });
}

/**
 * Sends a pre-vote from a replica that votes but cannot lead, so that a candidate that is far behind fetches from it. If
 * the configuration excludes the replica, the leader replies `removed` once its vote is not needed.
 */
function announceWithoutCampaign(state: PaxosState): void {
  state.election_at_ms = state.now_ms + state.config.options.election_timeout_ms + state.jitter();
  state.broadcast({ type: 'pre_vote', round: 0, chosen_through: state.chosen_through });
}

/** Asks whether a majority would promise a new ballot to this replica. */
function startPreVote(state: PaxosState): void {
  const { self, options } = state.config;
  state.pre_vote_round += 1;
  const round = state.pre_vote_round;
  const votes = new Set([self]);
  const until_ms = state.now_ms + state.extended(options.election_timeout_ms);
  state.role = { type: 'pre_candidate', round, votes, until_ms };
  state.broadcast({ type: 'pre_vote', round, chosen_through: state.chosen_through });
  if (state.isQuorumOfAll((id) => votes.has(id))) startPrepare(state);
}

/** Counts a pre-vote, and starts phase 1 once a majority has granted one. */
export function onPreVoteReply(state: PaxosState, from: number, message: MessageOf<'pre_vote_reply'>): void {
  if (message.promised > state.highest_seen) state.highest_seen = message.promised;
  const { role } = state;
  if (role.type !== 'pre_candidate' || role.round !== message.round || !message.granted) return;
  role.votes.add(from);
  if (state.isQuorumOfAll((id) => role.votes.has(id)) && !boundByLease(state, state.config.self)) startPrepare(state);
}

/**
 * Becomes a candidate with a ballot above all that it has seen, and promises that ballot to itself. The prepare is sent
 * only once this promise is durable: a replica that forgot a ballot in a crash might reuse it for a different value.
 */
export function startPrepare(state: PaxosState): void {
  const { self } = state.config;
  const ballot = nextBallot(state.highest_seen, self);
  state.role = { type: 'candidate', ballot, promises: new Map(), until_ms: state.now_ms + state.election_timeout_ms };
  promise(state, self, ballot, state.chosen_through);
}

/** Phase 1a: sends the prepare once the candidate's own promise is durable. */
export function onOwnPromise(state: PaxosState, ballot: Ballot): void {
  const { role } = state;
  if (role.type !== 'candidate' || role.ballot !== ballot) return;
  const { chosen_through } = state;
  state.broadcast({ type: 'prepare', ballot, chosen_through });
  onPromise(state, state.config.self, ballot, chosen_through, acceptedAbove(state, chosen_through));
}

/**
 * Records a promise. The candidate becomes leader once it has a majority in every configuration above the highest
 * commit index that it knows of.
 */
export function onPromise(
  state: PaxosState,
  from: number,
  ballot: Ballot,
  chosen_through: number,
  entries: readonly AcceptedEntry[],
): void {
  const { role } = state;
  if (role.type !== 'candidate' || role.ballot !== ballot) return;
  role.promises.set(from, { chosen_through, entries });
  let through = state.chosen_through;
  for (const promised of role.promises.values()) through = Math.max(through, promised.chosen_through);
  if (state.members.isQuorumOfAll(through, (id) => role.promises.has(id))) becomeLeader(state, role);
}

/** Handles the rejection of `ballot` by an acceptor that has promised a higher one. */
export function onReject(state: PaxosState, ballot: Ballot, promised: Ballot): void {
  if (promised > state.highest_seen) state.highest_seen = promised;
  const { role } = state;
  if (role.type === 'candidate' && role.ballot === ballot) stepDown(state);
  if (role.type === 'leader' && role.ballot === ballot) {
    // If the leader holds its lease or was just elected, the higher ballot probably belongs to a candidate that lost,
    // so the leader repeats phase 1 above it. A leader whose lease has expired was probably deposed, and must not
    // disturb its successor.
    const until_ms = leaseUntil(state);
    const expired = until_ms !== null && state.now_ms >= until_ms;
    if (expired || boundByLease(state, state.config.self)) stepDown(state);
    else startPrepare(state);
  }
}

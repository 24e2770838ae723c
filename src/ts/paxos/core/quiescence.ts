/**
 * Lets the caller skip the ticks of an idle Paxos group. A replica has hundreds of groups, and most of them are idle.
 */
import { awaitsFirstVotes } from './election.js';
import type { PaxosState } from './state.js';

/** The time before which a tick changes nothing, unless another input arrives first. */
export function quietUntil(state: PaxosState): number {
  if (isBusy(state) || awaitsFirstVotes(state)) return Number.NEGATIVE_INFINITY;
  const { role } = state;
  switch (role.type) {
    case 'follower':
      return state.election_at_ms;
    case 'pre_candidate':
    case 'candidate':
      return role.until_ms;
    case 'leader': {
      const proposes = role.in_flight.size > 0 || role.next_instance <= role.barrier;
      // A new configuration takes effect only after the leader has filled the instances before it.
      const changes = state.members.newest.from > state.chosen_through;
      return proposes || changes ? Number.NEGATIVE_INFINITY : role.heartbeat_at_ms;
    }
  }
}

/** Whether any work is waiting for a timeout, a reply or the disk. */
function isBusy(state: PaxosState): boolean {
  const { commit_index, chosen_through, applied_through } = state;
  if (state.waiting.length > 0 || state.pending.size > 0) return true;
  if (state.change !== null || state.transfer !== null) return true;
  if (state.gap_since_ms !== null || state.fetch_sent_at_ms !== null) return true;
  return commit_index.through > chosen_through || chosen_through > applied_through;
}

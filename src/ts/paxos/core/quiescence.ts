/** A group at rest needs few ticks: a replica has hundreds of groups, and most of them have nothing to do most of the time. */
import type { GroupState } from './state.js';

/** Up to this time a tick changes nothing, unless another input comes before. */
export function quietUntil(state: GroupState): number {
  if (isBusy(state)) return Number.NEGATIVE_INFINITY;
  const { role } = state;
  switch (role.type) {
    case 'follower':
      return state.election_at_ms;
    case 'pre_candidate':
    case 'candidate':
      return role.until_ms;
    case 'leader': {
      const proposes = role.in_flight.size > 0 || role.next_instance <= role.barrier;
      // New members govern only once no-operations have led up to them.
      const changes = state.members.newest.from > state.chosen_through;
      return proposes || changes ? Number.NEGATIVE_INFINITY : role.heartbeat_at_ms;
    }
  }
}

/** Whether something waits for its time, its answer, or the disk. */
function isBusy(state: GroupState): boolean {
  const { claim, chosen_through, applied_through } = state;
  if (state.waiting.length > 0 || state.pending.size > 0) return true;
  if (state.change !== null || state.transfer !== null) return true;
  if (state.gap_since_ms !== null || state.fetch_sent_at_ms !== null) return true;
  return claim.through > chosen_through || chosen_through > applied_through;
}

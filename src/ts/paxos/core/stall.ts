/** A stall of this process says nothing about its peers, so it must not make their timeouts expire. */
import type { GroupState } from './state.js';

/** A follower waits this many heartbeat intervals after a stall, as an idle leader asks it only every second time. */
const GRACE_HEARTBEATS = 2;

/** The process did not run for `duration_ms`. Postpones timeouts only: no lease or grant gets longer by this. */
export function onStall(state: GroupState, duration_ms: number): void {
  const { role, now_ms, lease } = state;
  if (!lease.isSignificant(duration_ms)) return;
  lease.observe(now_ms, duration_ms);
  if (role.type === 'leader') role.applied_at_ms = Math.min(now_ms, role.applied_at_ms + duration_ms);
  // Only once, or a process that stalls all the time would never notice a real failure.
  if (state.had_grace) return;
  state.had_grace = true;
  if (role.type === 'leader') {
    role.resumed_at_ms = now_ms;
  } else {
    const grace_ms = GRACE_HEARTBEATS * state.config.options.heartbeat_ms + state.jitter();
    state.election_at_ms = Math.max(state.election_at_ms, now_ms + grace_ms);
  }
}

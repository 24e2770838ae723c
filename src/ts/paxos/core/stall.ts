/**
 * Handles a stall: a period in which this process did not run, for example for lack of CPU. A stall is no evidence that
 * a peer has failed, so it must not trigger timeouts.
 */
import type { PaxosState } from './state.js';

/**
 * After a stall, a follower waits this many heartbeat intervals, because an idle leader sends it only every second
 * heartbeat.
 */
const GRACE_HEARTBEATS = 2;

/**
 * Postpones timeouts after the process did not run for `duration_ms`. It never extends a lease that this replica holds
 * or has granted.
 */
export function onStall(state: PaxosState, duration_ms: number): void {
  const { role, now_ms, lease } = state;
  if (!lease.isSignificant(duration_ms)) return;
  lease.observe(now_ms, duration_ms);
  if (role.type === 'leader') role.applied_at_ms = Math.min(now_ms, role.applied_at_ms + duration_ms);
  // Postpone only once until the next lease renewal. Otherwise a process that stalls constantly would never notice a
  // real failure.
  if (state.had_grace) return;
  state.had_grace = true;
  if (role.type === 'leader') {
    role.resumed_at_ms = now_ms;
  } else {
    const grace_ms = GRACE_HEARTBEATS * state.config.options.heartbeat_ms + state.jitter();
    state.election_at_ms = Math.max(state.election_at_ms, now_ms + grace_ms);
  }
}

/** How the keys of a topic steer the protocol core of a replicated service. */
import { type CoreOptions, DEFAULT_CORE_OPTIONS } from '../paxos/core/types.js';

/** Longest wait for the answer of a replica far away. */
const FAR_TIMEOUT_MAX_MS = 2_000;
/** Longest pause of a group for a hand-over that does not come about: shorter than proposals wait. */
const HAND_OVER_MAX_MS = 1_000;

/** Values that are accepted above the chosen prefix: of all groups of a server, of each at least, and of each at most. */
const ACCEPTED_AHEAD_BYTES = 512 * 1024 * 1024;
/** Twice what a leader has in flight with full batches. */
const ACCEPTED_AHEAD_BYTES_MIN = 16 * 1024 * 1024;

/**
 * The core options for a number of groups and a configured lease, which stays fixed; with null the lease adapts. A long
 * configured lease means that the replicas are far apart, so the timeouts grow with it.
 */
export function optionsFor(configured_lease_ms: number | null, groups: number): CoreOptions {
  const usual = DEFAULT_CORE_OPTIONS;
  const lease_ms = configured_lease_ms ?? usual.lease_ms;
  const scaled = (usual_ms: number, max_ms: number): number =>
    Math.max(usual_ms, Math.min(max_ms, Math.round((usual_ms * lease_ms) / usual.lease_ms)));
  return {
    ...usual,
    lease_ms,
    lease_max_ms: configured_lease_ms ?? usual.lease_max_ms,
    accepted_ahead_bytes_max: Math.min(
      usual.accepted_ahead_bytes_max,
      Math.max(ACCEPTED_AHEAD_BYTES_MIN, ACCEPTED_AHEAD_BYTES / groups),
    ),
    lease_margin_ms: scaled(usual.lease_margin_ms, lease_ms / 20),
    heartbeat_ms: Math.round((usual.heartbeat_ms * lease_ms) / usual.lease_ms),
    election_jitter_ms: scaled(usual.election_jitter_ms, FAR_TIMEOUT_MAX_MS / 2),
    election_timeout_ms: scaled(usual.election_timeout_ms, FAR_TIMEOUT_MAX_MS),
    retransmit_ms: scaled(usual.retransmit_ms, FAR_TIMEOUT_MAX_MS),
    fetch_timeout_ms: scaled(usual.fetch_timeout_ms, FAR_TIMEOUT_MAX_MS),
    transfer_timeout_ms: Math.min(lease_ms, HAND_OVER_MAX_MS),
  };
}

/** Derives the Paxos timeouts and limits of a store or lock server from its configured lease. */
import { type CoreOptions, DEFAULT_CORE_OPTIONS } from '../paxos/core/types.js';

/** Upper bound of the timeouts that grow with the lease. */
const FAR_TIMEOUT_MAX_MS = 2_000;
/** A failed leadership transfer pauses a Paxos group for at most this long, which is less than the proposal timeout. */
const TRANSFER_TIMEOUT_MAX_MS = 1_000;

/**
 * The memory limit for Paxos values that a replica has accepted beyond the end of its contiguous chosen log. All Paxos
 * groups of a server share it.
 */
const ACCEPTED_AHEAD_BYTES = 512 * 1024 * 1024;
/** Each Paxos group's minimum share of that limit: twice the bytes that a leader has in flight with full batches. */
const ACCEPTED_AHEAD_BYTES_MIN = 16 * 1024 * 1024;
/** A follower applies this many small values in about a millisecond. */
const APPLY_BATCH_MAX = 32;

/**
 * Returns the Paxos core options. A configured lease is fixed; with null the master adjusts the lease at run time. A
 * long configured lease means that the replicas are far apart, so the timeouts grow with it.
 */
export function optionsFor(configured_lease_ms: number | null, groups: number): CoreOptions {
  const defaults = DEFAULT_CORE_OPTIONS;
  const lease_ms = configured_lease_ms ?? defaults.lease_ms;
  const scaled = (default_ms: number, max_ms: number): number =>
    Math.max(default_ms, Math.min(max_ms, Math.round((default_ms * lease_ms) / defaults.lease_ms)));
  return {
    ...defaults,
    lease_ms,
    apply_batch_max: APPLY_BATCH_MAX,
    lease_max_ms: configured_lease_ms ?? defaults.lease_max_ms,
    accepted_ahead_bytes_max: Math.min(
      defaults.accepted_ahead_bytes_max,
      Math.max(ACCEPTED_AHEAD_BYTES_MIN, ACCEPTED_AHEAD_BYTES / groups),
    ),
    lease_margin_ms: scaled(defaults.lease_margin_ms, lease_ms / 20),
    heartbeat_ms: Math.round((defaults.heartbeat_ms * lease_ms) / defaults.lease_ms),
    election_jitter_ms: scaled(defaults.election_jitter_ms, FAR_TIMEOUT_MAX_MS / 2),
    election_timeout_ms: scaled(defaults.election_timeout_ms, FAR_TIMEOUT_MAX_MS),
    retransmit_ms: scaled(defaults.retransmit_ms, FAR_TIMEOUT_MAX_MS),
    fetch_timeout_ms: scaled(defaults.fetch_timeout_ms, FAR_TIMEOUT_MAX_MS),
    transfer_timeout_ms: Math.min(lease_ms, TRANSFER_TIMEOUT_MAX_MS),
  };
}

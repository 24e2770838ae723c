/**
 * The limits of the replicated state of named queues. Replicas enforce them while they apply commands, so changing one
 * needs a new feature level.
 */
import { hasFeature } from './stored_levels.js';

const MIB = 1024 * 1024;

/**
 * Maximum number of messages of one partition and group that are in flight. At level 2, those in backoff and those that
 * are blocked by their key count too.
 */
export const UNSETTLED_MAX = 200_000;
/** Below level 7: maximum number of `dedup_id`s that a partition remembers. */
export const DEDUP_IDS_MAX = 1_000_000;
/** A Paxos group refuses sends once the state of its partitions has this size, which is about 33 million messages. */
export const SEND_STATE_BYTES_MAX = 1_792 * MIB;
/** At this size, groups also stop taking messages from their backlogs, so that the state fits in a checkpoint. */
export const STATE_BYTES_MAX = 1_920 * MIB;
/** From level 3 on, a group may still have this many leases and backoffs at that size, so that workers can drain it. */
export const DRAINING_LEASES_MAX = 1_000;
/** At level 2: maximum number of messages that each part of a command moves. */
export const STEP_MESSAGES_MAX = 10_000;
/** From level 3 on: the work budget of one Paxos instance (see `Steps`), and the minimum for each partition in it. */
export const INSTANCE_STEPS_MAX = 1_000;
export const PARTITION_STEPS_MIN = 64;
/** From level 3 on: the leases that one Paxos instance may grant, and the minimum allowed to each command in it. */
export const INSTANCE_LEASES_MAX = 10_000;
export const LEASES_MIN = 1;
/** A new or returning tenant counts as served this many leases ago. */
export const TENANT_HEAD_START = 1_000;
/** A tenant may get its leases up to this long before the times that an even `tenant_rate_per_s` would give them. */
export const TENANT_BURST_MS = 100;
/** The number of failed attempts of a message whose errors a group keeps. */
export const ERRORS_KEPT = 5;
/** Reconciliation reads at most this many references of a table one by one. It uses running sums for larger ones. */
export const RECONCILED_READS_MAX = 20_000;
/** A group remembers how this many of its leases ended, apart from those that were acknowledged. */
export const ENDED_LEASES_MAX = 8_192;
/**
 * From level 5 on: the precision with which a group without `keep_results` knows when its messages ended. A message that
 * ends in order, and within this time of becoming ready, needs no entry in the `EndLog`.
 */
export const END_PRECISION_MS = 25;
/** The estimated log space that a message's commands take besides its record. */
export const RECORD_OVERHEAD_BYTES = 128;

/** The sizes with which the parts of the state count against the limits above. */
export const STATE_WEIGHTS = {
  partition: 1_024,
  group: 512,
  unsettled: 256,
  dedup_id: 56,
  source: 128,
  ended_lease: 32,
  tenant: 400,
  hold: 160,
  yielding: 160,
} as const;

/** The limits on the `state_bytes` of a Paxos group, and on the `dedup_id`s of each of its partitions. */
export interface StateLimits {
  readonly send_bytes_max: number;
  readonly bytes_max: number;
  readonly dedup_ids_max: number;
}

const LARGE_STATE_LIMITS: StateLimits = {
  send_bytes_max: SEND_STATE_BYTES_MAX,
  bytes_max: STATE_BYTES_MAX,
  dedup_ids_max: Number.POSITIVE_INFINITY,
};
const BELOW_LEVEL_7 = { send_bytes_max: 448 * MIB, bytes_max: 576 * MIB, dedup_id_weight: 128 } as const;

/** The limits at a feature level, for a Paxos group that remembers this many `dedup_id`s. */
export function stateLimits(level: number, dedup_ids: number): StateLimits {
  if (hasFeature(level, 'large_states')) return LARGE_STATE_LIMITS;
  // Older releases give an id more weight, and every replica must refuse exactly the same commands.
  const extra_bytes = dedup_ids * (BELOW_LEVEL_7.dedup_id_weight - STATE_WEIGHTS.dedup_id);
  return {
    send_bytes_max: BELOW_LEVEL_7.send_bytes_max - extra_bytes,
    bytes_max: BELOW_LEVEL_7.bytes_max - extra_bytes,
    dedup_ids_max: DEDUP_IDS_MAX,
  };
}

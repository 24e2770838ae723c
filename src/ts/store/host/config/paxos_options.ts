/** Derives the options of Paxos from a store's settings. */
import { type CheckpointOptions, DEFAULT_CHECKPOINT_OPTIONS } from '../../../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../../../paxos/core/types.js';
import { ITEMS_BYTES_MAX } from '../../../protocol/limits.js';
import { optionsFor } from '../../../replica/core_options.js';
import { type MastershipRules, mastershipRules } from '../../../replica/leadership/preferred_leader.js';
import { SMALL_CHECKPOINT_BYTES } from '../../../wal/engine.js';
import type { StoreSettings, StoreTuning } from './settings.js';

/** Maximum size of a request without its items and their framing. */
const ENVELOPE_BYTES_MAX = 64 * 1024;
/** Bytes of log that a store keeps for lagging replicas, summed over its Paxos groups. */
const RETAINED_BYTES_MAX = 512 * 1024 * 1024;

/**
 * The largest body of an Add with `items_byte_size_limit` bytes of items. The protobuf tag and length of each item add
 * at most 50%, which happens when the items are tiny.
 */
export function addBodyBytesMax(items_byte_size_limit: number): number {
  return Math.ceil(1.5 * items_byte_size_limit) + ENVELOPE_BYTES_MAX;
}

/** Returns the options of the Paxos core. */
export function coreOptions(tuning: StoreTuning, groups: number): CoreOptions {
  const options = optionsFor(tuning.lease_ms, groups);
  // Use the absolute limit, not the current one: delayed items may have been accepted under a higher limit.
  const command_bytes_max = addBodyBytesMax(ITEMS_BYTES_MAX) + ENVELOPE_BYTES_MAX;
  return {
    ...options,
    command_bytes_max,
    waiting_max: tuning.proposals_waiting_max,
    waiting_bytes_max: Math.max(options.waiting_bytes_max, command_bytes_max),
  };
}

/**
 * Returns the checkpoint policy, including how much log is kept before a checkpoint. A replica that lags further than
 * that receives the checkpoint instead.
 */
export function checkpointOptions(tuning: StoreTuning, groups: number): CheckpointOptions {
  return {
    ...DEFAULT_CHECKPOINT_OPTIONS,
    retained_instances_max: tuning.retained_instances_max,
    retained_bytes_max: RETAINED_BYTES_MAX / groups,
    // The disk budget asks for the larger ones.
    full_disk_bytes_max: SMALL_CHECKPOINT_BYTES,
  };
}

/** Returns the rules that spread the leadership of the Paxos groups over the members. */
export function leaderRules(
  { members, leaders, preferred_site, tuning }: StoreSettings,
  groups: number,
): MastershipRules {
  const sites = members.map(({ site }) => site);
  const { balance_interval_s: interval_s, led_percent_max: max_rate } = tuning;
  return mastershipRules({ sites, leaders, preferred_site, interval_s, max_rate }, groups);
}

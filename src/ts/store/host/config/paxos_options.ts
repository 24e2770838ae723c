/** Maps the topic's `store_paxos_*` keys to Paxos options. docs/from-files/cpp-compatibility.md covers each key. */
import { ITEMS_BYTES_MAX, type Topic } from '../../../config/schema.js';
import { type CheckpointOptions, DEFAULT_CHECKPOINT_OPTIONS } from '../../../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../../../paxos/core/types.js';
import { optionsFor } from '../../../replica/core_options.js';
import { SMALL_CHECKPOINT_BYTES } from '../../../wal/engine.js';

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

/** Returns the options of the Paxos core for a topic. */
export function coreOptions(topic: Topic, groups: number): CoreOptions {
  const { store_paxos_max_hold_threads, store_paxos_batch_count } = topic;
  const options = optionsFor(topic.store_paxos_master_lease, groups);
  // Use the absolute limit, not the topic's: delayed items may have been accepted under a higher topic limit.
  const command_bytes_max = addBodyBytesMax(ITEMS_BYTES_MAX) + ENVELOPE_BYTES_MAX;
  return {
    ...options,
    command_bytes_max,
    // The C++ original lets `store_paxos_max_hold_threads` batches of `store_paxos_batch_count` proposals wait, so the
    // same number of proposals may wait here.
    waiting_max: Math.max(1, store_paxos_max_hold_threads) * Math.max(1, store_paxos_batch_count),
    waiting_bytes_max: Math.max(options.waiting_bytes_max, command_bytes_max),
  };
}

/**
 * Returns the checkpoint policy, including how much log is kept before a checkpoint. A replica that lags further than
 * that receives the checkpoint instead.
 */
export function checkpointOptions(topic: Topic, groups: number): CheckpointOptions {
  return {
    ...DEFAULT_CHECKPOINT_OPTIONS,
    retained_instances_max: Math.max(0, topic.store_paxos_hold_log_count),
    retained_bytes_max: RETAINED_BYTES_MAX / groups,
    // The disk budget asks for the larger ones.
    full_disk_bytes_max: SMALL_CHECKPOINT_BYTES,
  };
}

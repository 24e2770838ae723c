/** How the topic's `store_paxos_*` keys steer the replication; docs/differences.md says what became of each of them. */
import { ITEMS_BYTES_MAX, type Topic } from '../../config/schema.js';
import { type CheckpointOptions, DEFAULT_CHECKPOINT_OPTIONS } from '../../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../../paxos/core/types.js';
import { optionsFor } from '../../replica/core_options.js';

/** Bytes of a request besides its items and their framing. */
const ENVELOPE_BYTES_MAX = 64 * 1024;
/** Bytes of log that a store keeps for replicas that lag behind, all of its Paxos groups together. */
const HELD_BYTES_MAX = 512 * 1024 * 1024;

/** Largest body of an Add whose items take `items_byte_size_limit` bytes: framing is at most half of tiny items. */
export function addBodyBytesMax(items_byte_size_limit: number): number {
  return Math.ceil(1.5 * items_byte_size_limit) + ENVELOPE_BYTES_MAX;
}

/** Options of the protocol core. */
export function coreOptions(topic: Topic, groups: number): CoreOptions {
  const { store_paxos_max_hold_threads, store_paxos_batch_count } = topic;
  const options = optionsFor(topic.store_paxos_master_lease, groups);
  // Whatever the topic allows now: items that wait until they are due may be of a time when it allowed more.
  const command_bytes_max = addBodyBytesMax(ITEMS_BYTES_MAX) + ENVELOPE_BYTES_MAX;
  return {
    ...options,
    command_bytes_max,
    // The original lets so many batches wait.
    waiting_max: Math.max(1, store_paxos_max_hold_threads) * Math.max(1, store_paxos_batch_count),
    waiting_bytes_max: Math.max(options.waiting_bytes_max, command_bytes_max),
  };
}

/**
 * When the Paxos groups get checkpoints, and what of their logs stays behind them. A replica that was away for longer is
 * brought a checkpoint instead.
 */
export function checkpointOptions(topic: Topic, groups: number): CheckpointOptions {
  return {
    ...DEFAULT_CHECKPOINT_OPTIONS,
    held_instances_max: Math.max(0, topic.store_paxos_hold_log_count),
    held_bytes_max: HELD_BYTES_MAX / groups,
  };
}

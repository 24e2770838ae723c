/** How the topic's `lock_*` keys steer the replication, and the limits of the lock service. */
import type { Topic } from '../config/schema.js';
import { type CheckpointOptions, DEFAULT_CHECKPOINT_OPTIONS } from '../paxos/checkpoint/checkpointer.js';
import type { CoreOptions } from '../paxos/core/types.js';
import { optionsFor } from '../replica/core_options.js';

/** Longest value of a string, and longest client id, in bytes. */
export const VALUE_BYTES_MAX = 1024 * 1024;
/** Largest body of a request: a value, a key, and what surrounds them. */
export const BODY_BYTES_MAX = VALUE_BYTES_MAX + 64 * 1024;
/**
 * Bytes of the records of one Paxos group; beyond, no value gets longer. A checkpoint holds all of them, and what is proposed when
 * they come here (97 MiB at most), in CHECKPOINT_BYTES_MAX.
 */
export const STATE_BYTES_MAX = 144 * 1024 * 1024;
/** Bytes of log that a server keeps for replicas that lag behind, all of its Paxos groups together. */
const HELD_BYTES_MAX = 128 * 1024 * 1024;

/** Options of the protocol core. */
export function coreOptions(topic: Topic, groups: number): CoreOptions {
  const { lock_paxos_max_hold_threads, lock_paxos_batch_count } = topic;
  return {
    ...optionsFor(topic.lock_paxos_master_lease, groups),
    waiting_max: Math.max(1, lock_paxos_max_hold_threads) * Math.max(1, lock_paxos_batch_count),
  };
}

/** When the Paxos groups get checkpoints, and what of their logs stays behind them. */
export function checkpointOptions(topic: Topic, groups: number): CheckpointOptions {
  return {
    ...DEFAULT_CHECKPOINT_OPTIONS,
    held_instances_max: Math.max(0, topic.lock_paxos_nr_hold_log),
    held_bytes_max: HELD_BYTES_MAX / groups,
  };
}

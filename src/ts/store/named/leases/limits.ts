/**
 * The limits of the replicated state of named queues. Replicas enforce them while they apply commands, so changing one
 * needs a new feature level.
 */

const MIB = 1024 * 1024;

/** Maximum number of messages of one partition and group that are in flight, in backoff or blocked by their key. */
export const UNSETTLED_MAX = 200_000;
/** Maximum number of `dedup_id`s that a partition remembers. */
export const DEDUP_IDS_MAX = 1_000_000;
/** A Paxos group refuses sends once the state of its partitions has this size, which is about 8 million messages. */
export const SEND_STATE_BYTES_MAX = 448 * MIB;
/** At this size, groups also stop taking messages from their backlogs, so that the state fits in a checkpoint. */
export const STATE_BYTES_MAX = 576 * MIB;
/** Maximum number of messages that one step of a command moves, so that no command blocks the event loop for long. */
export const STEP_MESSAGES_MAX = 10_000;
/** A group remembers how this many of its leases ended, apart from those that were acknowledged. */
export const ENDED_LEASES_MAX = 8_192;
/** A message is delivered alone once this many of its leases in a row have expired. */
export const ISOLATE_AFTER_EXPIRIES = 2;
/** The estimated log space that a message's commands take besides its record. */
export const RECORD_OVERHEAD_BYTES = 128;

/** The sizes with which the parts of the state count against the limits above. */
export const STATE_WEIGHTS = { partition: 1_024, group: 512, unsettled: 256, dedup_id: 128, ended_lease: 32 } as const;

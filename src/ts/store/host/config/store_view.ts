import type { Replica } from '../../../paxos/replicated_log.js';
import type { ItemFields } from '../../../protocol/add_request.js';
import type { ServerAddress } from '../../../replica/leadership/mastership.js';
import type { ReplayInfo } from './numbered_settings.js';

/** Address of a store. */
export type StoreAddress = ServerAddress;

/** Selects the queues that a replay rewinds. */
export interface ReplayedQueues {
  /** An empty list selects all pubs. */
  readonly pub_ids: readonly number[];
  /** An empty or absent list selects the first queues of each pub's retry chain. The others hold only retries. */
  readonly queue_ids?: readonly number[];
}

/** A set of consumer groups: bit `g - 1` of the two halves stands for group `g`. */
export interface GroupMask {
  readonly low: number;
  readonly high: number;
}

/** Whether a set of consumer groups has a member in common with the mask whose halves are `low` and `high`. */
export function overlaps(mask: GroupMask, low: number, high: number): boolean {
  return ((mask.low & low) | (mask.high & high)) !== 0;
}

/** An immutable view of the configuration that a store uses. A reload creates a new one. */
export interface StoreView {
  readonly topic_id: number;
  /** Null if the configuration does not list this replica's address. */
  readonly store_id: number | null;
  readonly items_byte_size_limit: number;
  /** Memory limit for dead letters, summed over all Paxos groups. */
  readonly dead_letter_bytes_max: number;
  /** Memory limit for delayed items, summed over all Paxos groups. */
  readonly delayed_bytes_max: number;
  /**
   * Maximum number of items in one Add. The byte limit is not enough: every replica spends CPU time on each item,
   * however small it is.
   */
  readonly items_max: number;
  readonly get_loop_max_time_ms: number;
  /** Adds to a Paxos group are refused while its oldest proposal is older than this. 0 disables the check. */
  readonly propose_wait_threshold_ms: number;
  /** Another consumer takes over a queue that has not been polled for this long. 0 disables takeovers. */
  readonly takeover_ms: number;
  /** All queues of the topic, without duplicates. */
  readonly queue_ids: readonly number[];
  /** Whether some pub of the topic uses the queue. */
  isValidQueue(queue_id: number): boolean;
  /** The consumer groups that must acknowledge the queue's items before the store may delete them, ascending. */
  groupsOf(queue_id: number): readonly number[];
  /** An item must be addressed to one of these groups: those that the queue's pubs list, or any if they list none. */
  recipientsOf(queue_id: number): GroupMask;
  /** The consumer groups of a pub, or undefined if the topic has no such pub. */
  groupsOfPub(pub_id: number): readonly number[] | undefined;
  /** Whether any pub of the topic lists the consumer group. */
  isSubscribed(consumer_group: number): boolean;
  /** Whether `consumer_ignore_consumer_group_ids` lists the consumer group. */
  isIgnored(consumer_group: number): boolean;
  /** Whether a replay with this selection rewinds the queue for the consumer group. */
  isFor(queue_id: number, consumer_group: number, selection: ReplayedQueues): boolean;
  /** The replays that the configuration requests. */
  readonly replay_infos: readonly ReplayInfo[];
  /** The configured address of a replica, null if the configuration has none with its host and Paxos port. */
  addressOf(replica: Replica): StoreAddress | null;
  /** The site label of a replica, or '' if it has none. */
  siteOf(replica: Replica): string;
  /** Whether a skip rule hides the item from the consumer group. */
  skips(item: ItemFields, queue_id: number, consumer_group: number): boolean;
}

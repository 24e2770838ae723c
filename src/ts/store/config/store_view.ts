/** What a store knows from the configuration at one moment. */
import type { ReplayInfo } from '../../config/schema.js';
import type { Replica } from '../../paxos/replicated_log.js';
import type { ItemFields } from '../../protocol/add_request.js';
import type { ServerAddress } from '../../replica/leadership/mastership.js';

/** Address of a store. */
export type StoreAddress = ServerAddress;

/** A set of consumer groups: bit `g - 1` of the two halves stands for group `g`. */
export interface GroupMask {
  readonly low: number;
  readonly high: number;
}

/** Whether a set of consumer groups has a member in common with the mask whose halves are `low` and `high`. */
export function overlaps(mask: GroupMask, low: number, high: number): boolean {
  return ((mask.low & low) | (mask.high & high)) !== 0;
}

/** A snapshot of the configuration, as far as a store is concerned. A reload makes a new one. */
export interface StoreView {
  readonly topic_id: number;
  /** Null where the store's own address is not in the configuration (any more). */
  readonly store_id: number | null;
  readonly items_byte_size_limit: number;
  /** Memory for dead letters, of all Paxos groups together. */
  readonly dead_letter_bytes_max: number;
  /** Memory for items that are kept aside until they are due, of all Paxos groups together. */
  readonly delayed_bytes_max: number;
  /** Items of one Add: many tiny ones cost every replica time, whatever their bytes. */
  readonly items_max: number;
  readonly get_loop_max_time_ms: number;
  /** Adds of a Paxos group are refused while its oldest proposal has been under way for longer; 0: never. */
  readonly propose_wait_threshold_ms: number;
  /** A queue that its consumer did not poll for so long is taken over by another one; 0: by none. */
  readonly takeover_ms: number;
  /** All queues of the topic, each once. */
  readonly queue_ids: readonly number[];
  /** Whether some pub of the topic uses the queue. */
  isValidQueue(queue_id: number): boolean;
  /** Consumer groups that must acknowledge the queue's items before the store may forget them, ascending. */
  groupsOf(queue_id: number): readonly number[];
  /** An item must be addressed to one of these groups: those that the queue's pubs list, or any if they list none. */
  recipientsOf(queue_id: number): GroupMask;
  /** The consumer groups of a pub, or undefined if the topic has no such pub. */
  groupsOfPub(pub_id: number): readonly number[] | undefined;
  /** Whether any pub of the topic lists the consumer group. */
  isSubscribed(consumer_group: number): boolean;
  /** Whether `consumer_ignore_consumer_group_ids` lists the consumer group. */
  isIgnored(consumer_group: number): boolean;
  /** Whether a queue of one of these pubs (any, if empty) is for a consumer group. */
  isFor(queue_id: number, consumer_group: number, pub_ids: readonly number[]): boolean;
  /** What the configuration wants delivered again. */
  readonly replay_infos: readonly ReplayInfo[];
  /** The configured address of a replica, null if the configuration has none with its host and Paxos port. */
  addressOf(replica: Replica): StoreAddress | null;
  /** The label of the site where a replica is, empty if it has none. */
  siteOf(replica: Replica): string;
  /** Whether a skip rule takes the item away from the consumer group. */
  skips(item: ItemFields, queue_id: number, consumer_group: number): boolean;
}

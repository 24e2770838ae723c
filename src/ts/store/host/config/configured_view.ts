import type { TopicFiles } from '../../../config/global_config.js';
import type { QueueInfo, ReplayInfo, StoreConfig } from '../../../config/schema.js';
import { findStore } from '../../../config/server/own_address.js';
import { servesPub } from '../../../config/topic.js';
import type { Replica } from '../../../paxos/replicated_log.js';
import type { ItemFields } from '../../../protocol/add_request.js';
import type { GroupMask, ReplayedQueues, StoreAddress, StoreView } from './store_view.js';

/** Maximum number of items in one Add, unless the topic's `batch_limit` is higher. */
const ADD_ITEMS_MAX = 10_000;

/** The {@link StoreView} of the replica at address `own`, built from one load of the topic's files. */
export class ConfiguredView implements StoreView {
  readonly topic_id: number;
  readonly store_id: number | null;
  readonly items_byte_size_limit: number;
  readonly dead_letter_bytes_max: number;
  readonly delayed_bytes_max: number;
  readonly items_max: number;
  readonly get_loop_max_time_ms: number;
  readonly propose_wait_threshold_ms: number;
  readonly takeover_ms: number;
  readonly queue_ids: readonly number[];
  readonly #files: TopicFiles;
  readonly #store: StoreConfig | null;
  readonly #groups_of_queue = new Map<number, readonly number[]>();
  readonly #recipients = new Map<number, GroupMask>();

  constructor(files: TopicFiles, own: { readonly ip: string; readonly port: number }) {
    const { topic } = files.topic;
    this.#files = files;
    this.#store = findStore(files, own.ip, own.port)?.store ?? null;
    this.topic_id = topic.topic_id;
    this.store_id = this.#store?.store_id ?? null;
    this.items_byte_size_limit = topic.items_byte_size_limit;
    this.dead_letter_bytes_max = topic.store_dead_letter_bytes;
    this.delayed_bytes_max = topic.store_delayed_bytes;
    this.items_max = Math.max(ADD_ITEMS_MAX, topic.batch_limit);
    this.get_loop_max_time_ms = topic.store_get_loop_max_time_ms;
    this.propose_wait_threshold_ms = topic.store_paxos_propose_wait_time_threshold_ms;
    const { queue_infos } = files.topic;
    this.takeover_ms =
      topic.consumer_takeover_s === 0 ? 0 : topic.consumer_takeover_s * 1_000 + maxPauseMs(queue_infos);
    this.queue_ids = [...new Set(queue_infos.flatMap(({ queue_info_id }) => files.topic.queuesOf(queue_info_id)))];
  }

  isValidQueue(queue_id: number): boolean {
    return this.#files.topic.isValidQueue(queue_id);
  }

  groupsOf(queue_id: number): readonly number[] {
    let groups = this.#groups_of_queue.get(queue_id);
    if (groups === undefined) {
      groups = this.#findGroups(queue_id);
      this.#groups_of_queue.set(queue_id, groups);
    }
    return groups;
  }

  recipientsOf(queue_id: number): GroupMask {
    let mask = this.#recipients.get(queue_id);
    if (mask === undefined) {
      mask = this.#findRecipients(queue_id);
      this.#recipients.set(queue_id, mask);
    }
    return mask;
  }

  groupsOfPub(pub_id: number): readonly number[] | undefined {
    return this.#files.topic.pub(pub_id)?.consumer_group_ids;
  }

  isSubscribed(consumer_group: number): boolean {
    return this.#files.topic.pubs.some((pub) => pub.consumer_group_ids.includes(consumer_group));
  }

  isIgnored(consumer_group: number): boolean {
    return this.#files.topic.topic.consumer_ignore_consumer_group_ids.includes(consumer_group);
  }

  isFor(queue_id: number, consumer_group: number, { pub_ids, queue_ids = [] }: ReplayedQueues): boolean {
    const { topic } = this.#files;
    if (!this.groupsOf(queue_id).includes(consumer_group)) return false;
    return topic.pubs.some(({ pub_id }) => {
      if (pub_ids.length > 0 && !pub_ids.includes(pub_id)) return false;
      if (!topic.isValidQueue(queue_id, pub_id, consumer_group)) return false;
      if (queue_ids.length > 0) return queue_ids.includes(queue_id);
      const first = topic.queueInfoByCount(pub_id, 0);
      return first !== undefined && topic.queuesOf(first.queue_info_id).includes(queue_id);
    });
  }

  get replay_infos(): readonly ReplayInfo[] {
    return this.#files.topic.replay_infos;
  }

  addressOf(replica: Replica): StoreAddress | null {
    const found = this.#configured(replica);
    return found === undefined ? null : { ip: found.ip, port: found.port, paxos_port: found.paxos_port };
  }

  siteOf(replica: Replica): string {
    return this.#configured(replica)?.site ?? '';
  }

  #configured({ host, paxos_port }: Replica): StoreConfig['addrs'][number] | undefined {
    return this.#store?.addrs.find((addr) => addr.ip === host && addr.paxos_port === paxos_port);
  }

  skips(item: ItemFields, queue_id: number, consumer_group_id: number): boolean {
    const { topic } = this.#files;
    // Most topics have no skip rules, and reading `uin` allocates a bigint for each item.
    if (topic.skip_infos.length === 0) return false;
    const { uin, pub_id, handle_id } = item;
    return topic.isSkipped({ uin, pub_id, handle_id, queue_id, consumer_group_id });
  }

  /**
   * Unlike `groupsOf`, this includes the groups in `consumer_ignore_consumer_group_ids`: consumers do not serve them,
   * but other clients may read their items.
   */
  #findRecipients(queue_id: number): GroupMask {
    const { topic } = this.#files;
    const groups = topic.pubs
      .filter(
        ({ pub_id }) =>
          topic.isValidQueue(queue_id, pub_id) && (this.#store === null || servesPub(this.#store, pub_id)),
      )
      .flatMap((pub) => pub.consumer_group_ids);
    const mask = groups.length === 0 ? -1n : groups.reduce((bits, group) => bits | (1n << BigInt(group - 1)), 0n);
    return { low: Number(BigInt.asIntN(32, mask)), high: Number(BigInt.asIntN(32, mask >> 32n)) };
  }

  /** Keeps only the consumer groups of the pubs that this store serves. Other groups never acknowledge here. */
  #findGroups(queue_id: number): readonly number[] {
    const { topic } = this.#files;
    const pub_ids = this.#store?.pub_ids ?? [];
    const groups = topic.groupsOfQueue(queue_id);
    if (pub_ids.length === 0) return groups;
    return groups.filter((group) => pub_ids.some((pub_id) => topic.isValidQueue(queue_id, pub_id, group)));
  }
}

/**
 * The longest configured pause of a consumer between two Gets. It is doubled, because a consumer may pause for longer
 * than configured.
 */
function maxPauseMs(queue_infos: readonly QueueInfo[]): number {
  const pauses_us = queue_infos.map(
    (info) =>
      info.sleep_us_per_get +
      Math.max(info.sleep_us_on_get_fail, info.sleep_us_on_get_no_item, info.sleep_us_on_get_size_too_small),
  );
  return (2 * Math.max(0, ...pauses_us)) / 1_000;
}

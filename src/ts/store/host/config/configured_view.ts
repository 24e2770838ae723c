import type { Replica } from '../../../paxos/replicated_log.js';
import type { ItemFields } from '../../../protocol/add_request.js';
import { NO_NUMBERED_QUEUES, type NumberedSettings, type PubSettings, type ReplayInfo } from './numbered_settings.js';
import type { StoreIds, StoreMember, StoreSettings } from './settings.js';
import type { GroupMask, ReplayedQueues, StoreAddress, StoreView } from './store_view.js';

/** The {@link StoreView} of one version of the settings. */
export class ConfiguredView implements StoreView {
  readonly topic_id: number;
  readonly store_id: number;
  readonly items_byte_size_limit: number;
  readonly dead_letter_bytes_max: number;
  readonly delayed_bytes_max: number;
  readonly items_max: number;
  readonly get_loop_max_time_ms: number;
  readonly propose_wait_threshold_ms: number;
  readonly takeover_ms: number;
  readonly queue_ids: readonly number[];
  readonly replay_infos: readonly ReplayInfo[];
  readonly #members: readonly StoreMember[];
  readonly #numbered: NumberedSettings;
  readonly #pubs: ReadonlyMap<number, PubSettings>;
  readonly #used_queues = new Set<number>();
  readonly #groups_of_queue = new Map<number, readonly number[]>();
  readonly #recipients = new Map<number, GroupMask>();

  constructor({ topic_id, store_id }: StoreIds, { members, tuning, numbered = NO_NUMBERED_QUEUES }: StoreSettings) {
    this.topic_id = topic_id;
    this.store_id = store_id;
    this.items_byte_size_limit = tuning.add_bytes_max;
    this.dead_letter_bytes_max = tuning.dead_letter_bytes_max;
    this.delayed_bytes_max = tuning.delayed_bytes_max;
    this.items_max = tuning.add_items_max;
    this.get_loop_max_time_ms = tuning.get_loop_max_time_ms;
    this.propose_wait_threshold_ms = tuning.propose_wait_threshold_ms;
    this.takeover_ms = tuning.takeover_ms;
    this.queue_ids = numbered.queue_ids;
    this.replay_infos = numbered.replays;
    this.#members = members;
    this.#numbered = numbered;
    this.#pubs = new Map(numbered.pubs.map((pub) => [pub.pub_id, pub]));
    for (const pub of numbered.pubs) for (const queue_id of pub.queue_ids) this.#used_queues.add(queue_id);
  }

  isValidQueue(queue_id: number): boolean {
    return this.#used_queues.has(queue_id);
  }

  groupsOf(queue_id: number): readonly number[] {
    let groups = this.#groups_of_queue.get(queue_id);
    if (groups === undefined) {
      groups = this.#listedGroups(queue_id).filter((group) => !this.isIgnored(group));
      this.#groups_of_queue.set(queue_id, groups);
    }
    return groups;
  }

  /** Unlike `groupsOf`, this includes the ignored groups: no consumer serves them, but other clients may read them. */
  recipientsOf(queue_id: number): GroupMask {
    let mask = this.#recipients.get(queue_id);
    if (mask === undefined) {
      mask = maskOf(this.#listedGroups(queue_id));
      this.#recipients.set(queue_id, mask);
    }
    return mask;
  }

  groupsOfPub(pub_id: number): readonly number[] | undefined {
    return this.#pubs.get(pub_id)?.consumer_group_ids;
  }

  isSubscribed(consumer_group: number): boolean {
    return this.#numbered.pubs.some((pub) => pub.consumer_group_ids.includes(consumer_group));
  }

  isIgnored(consumer_group: number): boolean {
    return this.#numbered.ignored_consumer_groups.includes(consumer_group);
  }

  isFor(queue_id: number, consumer_group: number, { pub_ids, queue_ids = [] }: ReplayedQueues): boolean {
    if (!this.groupsOf(queue_id).includes(consumer_group)) return false;
    return this.#numbered.pubs.some((pub) => {
      if (pub_ids.length > 0 && !pub_ids.includes(pub.pub_id)) return false;
      if (!pub.queue_ids.has(queue_id) || !pub.consumer_group_ids.includes(consumer_group)) return false;
      return queue_ids.length > 0 ? queue_ids.includes(queue_id) : pub.first_queue_ids.has(queue_id);
    });
  }

  addressOf(replica: Replica): StoreAddress | null {
    const member = this.#memberAt(replica);
    return member === undefined ? null : { ip: member.host, port: member.port, paxos_port: member.paxos_port };
  }

  siteOf(replica: Replica): string {
    return this.#memberAt(replica)?.site ?? '';
  }

  skips(item: ItemFields, queue_id: number, consumer_group: number): boolean {
    const { skip_rules } = this.#numbered;
    // Most topics have no skip rules, and reading `uin` allocates a bigint for each item.
    if (skip_rules.length === 0) return false;
    const { uin, pub_id, handle_id } = item;
    return skip_rules.some(
      (rule) =>
        (rule.uin === null || rule.uin === uin) &&
        (rule.pub_id === null || rule.pub_id === pub_id) &&
        (rule.handle_id === null || rule.handle_id === handle_id) &&
        (rule.consumer_group_id === null || rule.consumer_group_id === consumer_group) &&
        (rule.queue_ids === null || rule.queue_ids.has(queue_id)),
    );
  }

  #memberAt({ host, paxos_port }: Replica): StoreMember | undefined {
    return this.#members.find((member) => member.host === host && member.paxos_port === paxos_port);
  }

  /** The consumer groups of the queue's pubs that this store serves, ascending. Other groups never acknowledge here. */
  #listedGroups(queue_id: number): number[] {
    const pubs = this.#numbered.pubs.filter(
      (pub) => pub.queue_ids.has(queue_id) && pub.store_ids.includes(this.store_id),
    );
    return [...new Set(pubs.flatMap((pub) => pub.consumer_group_ids))].sort((a, b) => a - b);
  }
}

/** An empty list stands for all groups. */
function maskOf(groups: readonly number[]): GroupMask {
  const mask = groups.length === 0 ? -1n : groups.reduce((bits, group) => bits | (1n << BigInt(group - 1)), 0n);
  return { low: Number(BigInt.asIntN(32, mask)), high: Number(BigInt.asIntN(32, mask >> 32n)) };
}

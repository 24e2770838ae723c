import { isCorruption } from '../../errors.js';
import { decode, type Init, type QItem, type QueueMessage, type SentMessage } from '../../protocol/messages.js';
import { BATCH_MESSAGES_MAX, BODY_BYTES_MAX } from '../../protocol/queues/limits.js';
import { NO_CONFLICT_REASON, prepare, proposeSend } from '../delivery/send.js';
import { type CommandTarget, type QueueContext, targetOf } from '../host/context.js';
import { BackgroundTasks } from '../host/upkeep/background.js';
import type { IndexEntry, QueueIndex } from '../numbered/queue/queue_index.js';
import type { Partition } from '../queue/partition.js';

/**
 * Feeds the lease groups of pubs. The master copies each new item of a pub's queue into that queue's partition, where
 * it becomes a message like any other. Retention keeps an item until it has been copied.
 */
export class PubCopier {
  readonly #context: QueueContext;
  readonly #tasks: BackgroundTasks;

  constructor(context: QueueContext) {
    this.#context = context;
    this.#tasks = new BackgroundTasks(context, 'cannot copy the items of a pub for its lease groups; will retry');
  }

  /** Starts copying into a partition that this replica leads, if it belongs to a pub and lacks items. */
  check(partition: Partition): void {
    if (partition.queue.pub_id === 0 || this.#indexWithNewItems(partition) === undefined) return;
    const target = targetOf(partition);
    this.#tasks.start(`${partition.queue.name}/${partition.queue_id}`, () => this.#copyAll(target));
  }

  /** Whether lease groups get copies of all kept items of every pub that sends to a queue of this store. */
  copiesAllOf(queue_id: number): boolean {
    const partitions = [...this.#context.state(this.#context.paxosGroupOf({ queue_id })).ofPubs()];
    const first_cursor = this.#context.options.machine.queue(queue_id)?.index.firstCursor ?? Number.POSITIVE_INFINITY;
    const copied = partitions
      .filter((each) => each.queue_id === queue_id && each.copied_after < first_cursor)
      .map(({ queue }) => queue.pub_id);
    if (copied.length === 0) return false;
    const { pubs, store_id } = this.#context.options.view();
    const others = pubs.filter(({ pub_id }) => !copied.includes(pub_id)).flatMap((pub) => pub.partitions);
    return !others.some((each) => each.store_id === store_id && each.queue_id === queue_id);
  }

  /** The queues in this store that the files give to a pub with lease groups, and that have no partition yet. */
  queuesAwaitingPartition(): Set<number> {
    const { log, view } = this.#context.options;
    const uids = new Map<number, number>();
    for (let paxos_group = 0; paxos_group < log.groups; paxos_group += 1) {
      for (const { queue } of this.#context.state(paxos_group).ofPubs()) uids.set(queue.pub_id, queue.queue_uid);
    }
    const awaiting = new Set<number>();
    for (const { pub_id, partitions } of view().pubs) {
      const queue_uid = uids.get(pub_id);
      if (queue_uid === undefined) continue;
      for (const { store_id, queue_id } of partitions) {
        if (store_id === view().store_id && !this.#context.find({ queue_uid, queue_id })) awaiting.add(queue_id);
      }
    }
    return awaiting;
  }

  #indexWithNewItems({ queue_id, copied_through }: Partition): QueueIndex | undefined {
    const index = this.#context.options.machine.queue(queue_id)?.index;
    return index !== undefined && index.lastCursor > copied_through ? index : undefined;
  }

  async #copyAll(target: CommandTarget): Promise<void> {
    const paxos_group = this.#context.paxosGroupOf(target);
    while (this.#context.leads(paxos_group)) {
      const partition = this.#context.find(target);
      const index = partition && this.#indexWithNewItems(partition);
      if (partition === undefined || index === undefined) return;
      const entries = nextEntries(index, partition.copied_through);
      // Without entries, retention had deleted the items before the partition was created.
      const copied_through = entries.at(-1)?.cursor ?? index.lastCursor;
      const messages = await this.#read(partition, paxos_group, entries);
      const command = {
        messages,
        producer_id: 0n,
        settled_below: 0,
        source: '',
        copied_through,
        attempt: undefined,
        durable_source: undefined,
        returned: undefined,
        is_awaited: false,
        conflict_reason: NO_CONFLICT_REASON,
        schedule: undefined,
      };
      await proposeSend(this.#context, partition, command);
    }
  }

  async #read(partition: Partition, paxos_group: number, entries: readonly IndexEntry[]): Promise<SentMessage[]> {
    const messages: SentMessage[] = [];
    let current: { readonly instance: number; readonly value: Uint8Array } | undefined;
    for (const { cursor, instance, offset, item_bytes } of entries) {
      if (current?.instance !== instance) {
        current = { instance, value: await this.#value(paxos_group, instance) };
      }
      const item = decode('QItem', current.value.subarray(offset, offset + item_bytes));
      if (item.pub_id !== partition.queue.pub_id || isRepetition(item)) continue;
      const has_stable_key = partition.settings.stable_keys || undefined;
      messages.push(prepare(partition, { has_stable_key, ...toMessage(item) }, cursor));
    }
    return messages;
  }

  async #value(paxos_group: number, instance: number): Promise<Uint8Array> {
    const { log, machine, transferLeadership } = this.#context.options;
    try {
      return await log.value(paxos_group, instance);
    } catch (error) {
      // Another replica may have an intact log. An instance that is no longer needed was merely truncated.
      const is_unreadable = isCorruption(error);
      if (is_unreadable && instance >= machine.firstItemInstance(paxos_group)) transferLeadership(paxos_group);
      throw error;
    }
  }
}

function nextEntries(index: QueueIndex, after: number): IndexEntry[] {
  const entries: IndexEntry[] = [];
  let bytes = 0;
  for (let entry = index.after(after); entry !== null; entry = index.after(entry.cursor)) {
    bytes += entry.item_bytes;
    if (entries.length === BATCH_MESSAGES_MAX || (entries.length > 0 && bytes > BODY_BYTES_MAX)) break;
    entries.push(entry);
  }
  return entries;
}

/**
 * Whether an item is a retry or a redriven dead letter of a cursor group. A redriven item is addressed to a single
 * consumer group and has the time of its redrive, while its `meta` keeps the time at which it was sent.
 */
function isRepetition({ count, meta, consumer_group_ids, atime, atime_ms }: QItem): boolean {
  if (count > 0 || meta === undefined) return count > 0;
  const has_new_time = meta.atime !== 0n && (atime !== meta.atime || atime_ms !== meta.atime_ms);
  const is_for_one_group = (consumer_group_ids & (consumer_group_ids - 1n)) === 0n;
  return has_new_time && is_for_one_group;
}

function toMessage({ buffer, buffer_type, meta, atime, atime_ms }: QItem): Init<QueueMessage> {
  const uin = meta?.uin ?? 0n;
  return {
    body: buffer,
    key: uin === 0n ? undefined : String(uin),
    headers: meta?.user_cookies?.cookies.map(({ key, val }) => ({ name: key, value: val })),
    sent_at_ms: Math.min(Number(atime) * 1_000 + atime_ms, Number.MAX_SAFE_INTEGER),
    buffer_type: buffer_type || undefined,
  };
}

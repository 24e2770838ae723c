import { decode, type Init, type QItem, type QueueMessage, type SentMessage } from '../../protocol/messages.js';
import { BATCH_MESSAGES_MAX, BODY_BYTES_MAX } from '../../protocol/queues/limits.js';
import type { Partition } from '../leases/partition.js';
import type { IndexEntry, QueueIndex } from '../queue/queue_index.js';
import { BackgroundTasks } from './background.js';
import { type CommandTarget, type QueueContext, targetOf } from './context.js';
import { prepare, proposeSend } from './send.js';

/**
 * Feeds the lease groups of pubs. The master copies each new item of a pub's queue into that queue's partition, where it
 * becomes a message like any other. Retention keeps an item until it has been copied.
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

  #indexWithNewItems({ queue_id, copied_through }: Partition): QueueIndex | undefined {
    const index = this.#context.options.machine.queue(queue_id)?.index;
    return index !== undefined && index.lastCursor > copied_through ? index : undefined;
  }

  async #copyAll(target: CommandTarget): Promise<void> {
    const group = this.#context.groupOf(target);
    while (this.#context.leads(group)) {
      const partition = this.#context.find(target);
      const index = partition && this.#indexWithNewItems(partition);
      if (partition === undefined || index === undefined) return;
      const entries = nextEntries(index, partition.copied_through);
      // Without entries, retention had deleted the items before the partition was created.
      const copied_through = entries.at(-1)?.cursor ?? index.lastCursor;
      const messages = await this.#read(partition, group, entries);
      const command = { messages, producer_id: 0n, settled_below: 0, source: '', copied_through };
      await proposeSend(this.#context, partition, command);
    }
  }

  async #read(partition: Partition, group: number, entries: readonly IndexEntry[]): Promise<SentMessage[]> {
    const messages: SentMessage[] = [];
    let current: { readonly instance: number; readonly value: Uint8Array } | undefined;
    for (const { cursor, instance, offset, item_bytes } of entries) {
      if (current?.instance !== instance) {
        current = { instance, value: await this.#context.options.log.value(group, instance) };
      }
      const item = decode('QItem', current.value.subarray(offset, offset + item_bytes));
      if (item.pub_id !== partition.queue.pub_id || isRepetition(item)) continue;
      messages.push(prepare(partition, toMessage(item), cursor));
    }
    return messages;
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

/** Whether an item is a retry or a redriven dead letter of a cursor group. A redrive narrows the mask and resets the time. */
function isRepetition({ count, meta, consumer_group_ids, atime, atime_ms }: QItem): boolean {
  if (count > 0 || meta === undefined) return count > 0;
  const is_later = meta.atime !== 0n && (atime !== meta.atime || atime_ms !== meta.atime_ms);
  return is_later && consumer_group_ids !== meta.consumer_group_ids;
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

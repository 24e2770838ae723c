import type { GroupEntry, GroupStats, PartitionStats, QueueEntry, StoredMessage } from '../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../protocol/queues/errors.js';
import { type MessageAddress, parseMessageId } from '../../protocol/queues/ids.js';
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, checkBatch } from '../../protocol/queues/limits.js';
import type { LISTED_STATES, MessageState } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { CatalogClient, GroupOfQueue } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { type Message, toMessage } from './receiver.js';

/** The counts of a group over all partitions. A cursor group of a pub has only `ready`. */
export type GroupCounts = Omit<GroupStats, 'group_id'> & Pick<GroupEntry, 'name' | 'paused'>;

/** A queue and its counts over all partitions. */
export interface QueueStats extends Omit<PartitionStats, 'groups'> {
  readonly queue: QueueEntry;
  readonly groups: readonly GroupCounts[];
}

/** The state of a message in one group. The group is '' if the queue has none. */
export interface MessageStatus {
  readonly group: string;
  readonly state: MessageState;
  readonly attempts: number;
  /** The last error of a dead letter. */
  readonly reason: string;
}

/** Selects a page of messages. */
export interface ListOptions extends CallOptions {
  /** @default 'default', or no group if the queue has none */
  readonly group?: string;
  /** @default 'ready' */
  readonly state?: (typeof LISTED_STATES)[number];
  /** @default all keys */
  readonly key?: string;
  /** The `next` of the previous page. */
  readonly after?: string;
  /** @default 100 */
  readonly limit?: number;
}

/** A page of messages. `next` is '' on the last page. An earlier page may be short or empty. */
export interface MessagePage {
  readonly messages: (Message & MessageStatus)[];
  readonly next: string;
}

/** Selects dead letters: those with the given message ids, or all. */
export type DeadLetterSelection = { readonly ids: readonly string[] } | { readonly all: true };

const PAGE_SIZE = 100;
/** Maximum number of partitions that one operation calls at once. */
const CALLS_MAX = 64;
const SUMMED = [
  'ready',
  'in_flight',
  'delayed',
  'dead',
  'received',
  'acknowledged',
  'dead_lettered',
  'expired',
  'discarded',
] as const;

/** The operations on the messages of named queues that operators need. Each partition is changed on its own. */
export class AdminClient {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;

  constructor(connection: QueueConnection, catalog: CatalogClient) {
    this.#connection = connection;
    this.#catalog = catalog;
  }

  /** Reads the current settings and counts of a queue. */
  async stats(name: string, options?: CallOptions): Promise<QueueStats> {
    const queue = await this.#catalog.getQueue(name, options);
    const read = (entry: QueueEntry): Promise<PartitionStats[]> =>
      eachPartition(entry, (index) => this.#connection.callPartition('GetStats', { queue: entry, index }, {}, options));
    // Without its uid, a pub's partition reports the queue that the cursor groups read.
    const of_cursors = queue.pub_id === 0 ? [] : await read({ ...queue, queue_uid: 0 });
    const of_leases = queue.queue_uid === 0 ? [] : await read(queue);
    const groups = queue.groups.map((group) => groupCounts(group, group.uses_cursors ? of_cursors : of_leases));
    const sent = sum(queue.pub_id === 0 ? of_leases : of_cursors, 'sent');
    return { queue, groups, sent, bytes: sum(of_leases, 'bytes'), expired: sum(of_leases, 'expired') };
  }

  /** Delivers again the kept messages that became ready at or after `since_ms`. Resolves to their number. */
  async replay(queue: string, group: string, since_ms: number, options?: CallOptions): Promise<number> {
    checkInteger('since_ms', since_ms, 0);
    return this.#count(queue, group, options, async (partition) => {
      return (await this.#connection.callPartition('ReplayGroup', partition, { since_ms }, options)).count;
    });
  }

  /**
   * Discards the ready, in-flight and retrying messages of a group, and resolves to their number. Messages that are not
   * due yet are discarded only if the queue has no other group. Dead letters stay.
   */
  purge(
    queue: string,
    group: string,
    options: CallOptions & { readonly forget_dedup_ids?: boolean } = {},
  ): Promise<number> {
    const { forget_dedup_ids } = options;
    return this.#count(queue, group, options, async (partition) => {
      return (await this.#connection.callPartition('PurgeGroup', partition, { forget_dedup_ids }, options)).count;
    });
  }

  /** Puts dead letters at the end of their group's backlog with no attempts. Resolves to their number. */
  redrive(queue: string, group: string, selection: DeadLetterSelection, options?: CallOptions): Promise<number> {
    return this.#removeDeadLetters('RedriveMessages', queue, group, selection, options);
  }

  /** Deletes dead letters, and resolves to their number. */
  drop(queue: string, group: string, selection: DeadLetterSelection, options?: CallOptions): Promise<number> {
    return this.#removeDeadLetters('DropMessages', queue, group, selection, options);
  }

  /** Reads a message and its state in each lease group. */
  findMessage(name: string, id: string, options?: CallOptions): Promise<Message & { groups: MessageStatus[] }> {
    return this.#catalog.withQueue(name, options, async (queue) => {
      const address = requireId(queue, id);
      const partition = { queue, index: address.index };
      const { messages } = await this.#connection.callPartition('FindMessage', partition, { id: address.id }, options);
      const is_stale = messages.some(({ group_id }) => group_id > queue.last_group_id);
      const current = is_stale ? await this.#catalog.getQueue(name, options) : queue;
      const groups = messages.map((stored) => statusOf(current, stored));
      return { groups, ...toMessage(queue, address, messages[0]?.message ?? new Uint8Array(0)) };
    });
  }

  /** Removes a message for all lease groups, in whatever state it is. */
  cancelMessage(name: string, id: string, options?: CallOptions): Promise<void> {
    return this.#catalog.withQueue(name, options, async (queue) => {
      const address = requireId(queue, id);
      try {
        await this.#connection.callPartition(
          'CancelMessage',
          { queue, index: address.index },
          { id: address.id },
          options,
        );
      } catch (error) {
        // An attempt whose reply was lost has probably removed the message.
        if (!(error instanceof QueueError && error.reason === 'message_not_found' && error.outcome_unknown))
          throw error;
      }
    });
  }

  /** Reads a page of a group's messages without leasing them, partition by partition. */
  async listMessages(name: string, options: ListOptions = {}): Promise<MessagePage> {
    const { state = 'ready', key, after = '', limit = PAGE_SIZE } = options;
    checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
    checkArgument(/^(?:\d{1,4}-\d{1,16})?$/.test(after), 'after must be the next of an earlier page');
    const list = async ({ queue, group_id }: GroupOfQueue): Promise<MessagePage> => {
      const messages: MessagePage['messages'] = [];
      let [index = 0, position = 0] = after.split('-').map(Number);
      let bytes = 0;
      for (; index < queue.partitions.length; index += 1, position = 0) {
        if (messages.length === limit) return { messages, next: `${index}-0` };
        const request = { state, key, after: position, limit: limit - messages.length };
        const page = await this.#connection.callPartition('ListMessages', { queue, index, group_id }, request, options);
        bytes += page.messages.reduce((total, { message }) => total + message.length, 0);
        if (messages.length > 0 && bytes > BATCH_BYTES_MAX) return { messages, next: `${index}-0` };
        for (const stored of page.messages) {
          messages.push({ ...statusOf(queue, stored), ...toMessage(queue, { index, id: stored.id }, stored.message) });
        }
        if (page.next !== 0) return { messages, next: `${index}-${page.next}` };
      }
      return { messages, next: '' };
    };
    if (options.group === undefined) {
      const queue = await this.#catalog.getQueue(name, options);
      if (queue.groups.length === 0 && queue.pub_id === 0) return list({ queue, group_id: 0 });
    }
    return this.#catalog.withGroup(name, options.group ?? DEFAULT_GROUP, options, list);
  }

  async #removeDeadLetters(
    method: 'RedriveMessages' | 'DropMessages',
    name: string,
    group: string,
    selection: DeadLetterSelection,
    options: CallOptions | undefined,
  ): Promise<number> {
    const all = !('ids' in selection);
    checkArgument(all ? selection.all === true : !('all' in selection), 'select dead letters by either ids or all');
    const texts = all ? [] : selection.ids;
    checkBatch(texts.length);
    // A cached entry would make the ids of a queue that was created again look unknown.
    if (!all) await this.#catalog.getQueue(name, options);
    return this.#count(name, group, options, async (partition) => {
      const addresses = texts.flatMap((text) => parseMessageId(partition.queue, text) ?? []);
      const ids = addresses.filter(({ index }) => index === partition.index).map(({ id }) => id);
      let [total, before] = [0, 0];
      if (!all && ids.length === 0) return 0;
      do {
        const { count, next } = await this.#connection.callPartition(method, partition, { ids, all, before }, options);
        total += count;
        before = next;
      } while (before !== 0);
      return total;
    });
  }

  /** Runs an operation on every partition of a group, and adds up the results. */
  #count(
    name: string,
    group: string,
    options: CallOptions | undefined,
    run: (partition: GroupOfQueue & { readonly index: number }) => Promise<number>,
  ): Promise<number> {
    return this.#catalog.withGroup(name, group, options, async (target) => {
      const counts = await eachPartition(target.queue, (index) => run({ index, ...target })).catch((error: unknown) => {
        const is_partial = error instanceof QueueError && error.retryable && target.queue.partitions.length > 1;
        throw is_partial ? new QueueError(error.reason, error.message, true) : error;
      });
      return counts.reduce((total, count) => total + count, 0);
    });
  }
}

async function eachPartition<Result>(
  { partitions }: QueueEntry,
  run: (index: number) => Promise<Result>,
): Promise<Result[]> {
  const indexes = [...partitions.keys()];
  const results: Result[] = [];
  for (let start = 0; start < indexes.length; start += CALLS_MAX) {
    results.push(...(await Promise.all(indexes.slice(start, start + CALLS_MAX).map(run))));
  }
  return results;
}

function sum<Field extends string>(parts: readonly Record<Field, number>[], field: Field): number {
  return parts.reduce((total, part) => total + part[field], 0);
}

function groupCounts({ group_id, name, paused }: GroupEntry, partitions: readonly PartitionStats[]): GroupCounts {
  const parts = partitions.flatMap(({ groups }) => groups.filter((each) => each.group_id === group_id));
  const sums = Object.fromEntries(SUMMED.map((field) => [field, sum(parts, field)]));
  const oldest_ready_age_ms = Math.max(0, ...parts.map((part) => part.oldest_ready_age_ms));
  return { name, paused, oldest_ready_age_ms, ...(sums as Record<(typeof SUMMED)[number], number>) };
}

function requireId(queue: QueueEntry, id: string): MessageAddress {
  const address = queue.queue_uid === 0 ? null : parseMessageId(queue, id);
  if (address === null) throw new QueueError('message_not_found', `this is not the id of a message of "${queue.name}"`);
  return address;
}

function statusOf({ groups }: QueueEntry, { group_id, state, attempts, reason }: StoredMessage): MessageStatus {
  const group = groups.find((each) => each.group_id === group_id && !each.uses_cursors)?.name ?? '';
  return { group, state: state as MessageState, attempts, reason };
}

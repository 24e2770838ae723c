/** Lists the messages of a group in pages. A page token has the form "partition index-position". */
import type { MessageDetails, QueueEntry, StoredMessage } from '../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX } from '../../protocol/queues/limits.js';
import type { LISTED_STATES, MessageState } from '../../protocol/queues/methods.js';
import type { GroupOfQueue } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { type Message, toMessage } from './receiver.js';

/** The state of a message in one group. The group is '' if the queue has none. */
export interface MessageStatus {
  readonly group: string;
  readonly state: MessageState;
  readonly attempts: number;
  /** The last error of a dead letter. */
  readonly reason: string;
  /** Absent in the reply of a store of release 0.2.0. */
  readonly details?: MessageDetails | undefined;
}

/** Selects a page of messages. */
export interface ListOptions extends CallOptions {
  /** @default 'default', or no group if the queue has none */
  readonly group?: string;
  /** @default 'ready' */
  readonly state?: (typeof LISTED_STATES)[number];
  /** @default all keys */
  readonly key?: string;
  /** @default all tenants, or with `key` no tenant */
  readonly tenant?: string;
  /** For dead letters: a text that the error must contain. */
  readonly reason?: string | undefined;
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

const PAGE_SIZE = 100;

/** Reads one page, partition by partition. */
export async function readPage(
  connection: QueueConnection,
  { queue, group_id }: GroupOfQueue,
  options: ListOptions,
): Promise<MessagePage> {
  const { state = 'ready', key, tenant, reason, after = '', limit = PAGE_SIZE } = options;
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  checkArgument(/^(?:\d{1,4}-\d{1,16})?$/.test(after), 'after must be the next of an earlier page', 'after');
  if (tenant || reason) await connection.checkJobsLevel('selecting by tenant or by error', options, queue.partitions);
  const messages: MessagePage['messages'] = [];
  let [index = 0, position = 0] = after.split('-').map(Number);
  let bytes = 0;
  for (; index < queue.partitions.length; index += 1, position = 0) {
    if (messages.length === limit) return { messages, next: `${index}-0` };
    const request = { state, key, tenant, reason, after: position, limit: limit - messages.length };
    const page = await connection.callPartition('ListMessages', { queue, index, group_id }, request, options);
    bytes += page.messages.reduce((total, { message, details }) => total + message.length + errorsLength(details), 0);
    if (messages.length > 0 && bytes > BATCH_BYTES_MAX) return { messages, next: `${index}-0` };
    for (const stored of page.messages) {
      messages.push({ ...statusOf(queue, stored), ...toMessage(queue, { index, id: stored.id }, stored.message) });
    }
    if (page.next !== 0) return { messages, next: `${index}-${page.next}` };
  }
  return { messages, next: '' };
}

/** Converts the state of a message from its wire form. */
export function statusOf(
  { groups }: QueueEntry,
  { group_id, state, attempts, reason, details }: StoredMessage,
): MessageStatus {
  const group = groups.find((each) => each.group_id === group_id && !each.uses_cursors)?.name ?? '';
  return { group, state: state as MessageState, attempts, reason, details };
}

/** The size of the bodies and errors of a page. */
export function sizeOfPage({ messages }: MessagePage): number {
  return messages.reduce((total, { body, details }) => total + body.length + errorsLength(details), 0);
}

function errorsLength(details: MessageDetails | undefined): number {
  return details?.errors.reduce((total, { reason }) => total + reason.length, 0) ?? 0;
}

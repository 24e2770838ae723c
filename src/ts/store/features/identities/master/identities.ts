/**
 * Gives new records their identities (docs/internals/features.md#identities-of-work). common/queue_api/identity.ts has
 * the formulas.
 */
import { hasFeature } from '../../../../common/queue_api/feature_levels.js';
import {
  type Content,
  childId,
  deadLetterCopyId,
  outboxRowId,
  plainOutboxRoot,
  type Root,
  renewed,
  sourceRowId,
  stableRoot,
} from '../../../../common/queue_api/identity.js';
import {
  INBOX_SOURCE_PREFIX,
  KIND_HEADER,
  OUTBOX_ID,
  OUTBOX_ID_HEADER,
  OUTBOX_SOURCE_PREFIX,
} from '../../../../common/queue_api/message_fields.js';
import type { QueueMessage, SendRequest } from '../../../../protocol/messages.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import type { StoredIdentity } from '../../../../protocol/queues/message.js';
import type { Partition } from '../../../queue/partition.js';

const DIRECT_SEND: StoredIdentity = { has_stable_key: true, work_id: '' };

/** The parts of a send that say where its messages come from. */
export type Provenance = Pick<SendRequest, 'source' | 'waiting_source' | 'durable_source'>;

/** Whether a partition would now store a message with a stable key. */
export function getsStableKey({ settings }: Partition, message: Pick<QueueMessage, 'has_plain_key'>): boolean {
  return settings.stable_keys && !message.has_plain_key;
}

/** The identity for the record of a message that is being sent, or undefined if it gets no stable key. */
export function identityOfSent(
  partition: Partition,
  from: Provenance,
  message: QueueMessage,
  sequence: number,
  level: number,
): StoredIdentity | undefined {
  if (!getsStableKey(partition, message)) return undefined;
  const work_id = derivedId(partition, from, message, sequence);
  if (work_id === '') return DIRECT_SEND;
  const identity = { has_stable_key: true, work_id };
  // A send that was queued before the raise lacks `spawns_by_content`, so a forwarded message without it uses the index.
  const spawns_by_index = isForwarded(from) && !message.spawns_by_content && hasFeature(level, 'identities_by_content');
  return spawns_by_index ? { spawns_by_index, ...identity } : identity;
}

function isForwarded({ source, waiting_source }: Provenance): boolean {
  return source !== '' || waiting_source !== '';
}

function derivedId({ queue }: Partition, from: Provenance, message: QueueMessage, sequence: number): string {
  if (message.parent?.stable_id) return childId(queue, message.parent.stable_id);
  // Only the forwarding store knows where such a message came from.
  if (isForwarded(from)) return message.work_id;
  const source = from.durable_source?.id ?? '';
  const is_relayed = source.startsWith(OUTBOX_SOURCE_PREFIX);
  // The sources of applications may use their numbers again, and any sender may have copied the header.
  if (!is_relayed && !source.startsWith(INBOX_SOURCE_PREFIX)) return '';
  const outbox_id = is_relayed ? outboxIdOf(message) : '';
  const content = contentOf(message);
  return outbox_id === '' ? sourceRowId(queue, source, sequence, content) : outboxRowId(queue, outbox_id, content);
}

/** What the children, follow-ups and dead-letter copies of a stored message derive their identities from. */
export function rootOf({ queue, index }: Partition, id: number, record: QueueMessage, renewal: number): Root {
  const { has_stable_key, work_id, parent, origin } = record;
  // One row can become several dead letters or copies, and each is work of its own.
  const may_be_plain_row = !has_stable_key && !parent?.stable_id && origin === undefined;
  const outbox_id = may_be_plain_row ? outboxIdOf(record) : '';
  if (outbox_id !== '') return renewed(plainOutboxRoot(queue.name, outbox_id, record), renewal);
  return stableRoot({ id: formatMessageId(queue, { index, id }), has_stable_key, work_id, parent }, renewal);
}

/** What a group knows about one of its dead letters when it begins to forward it. */
export interface Death {
  readonly id: number;
  readonly group: string;
  readonly renewal: number;
  readonly redrives: number;
}

/**
 * The `work_id` of a dead letter's copy in the queue of this name. It is empty if the partition lacks `stable_keys`,
 * because it then counts no redrives, and could not tell two deaths apart.
 */
export function workIdOfCopy(partition: Partition, name: string, record: QueueMessage, death: Death): string {
  if (!partition.settings.stable_keys) return '';
  const sender = { root: rootOf(partition, death.id, record, death.renewal), group: death.group };
  const to = { cluster_id: partition.queue.cluster_id, name };
  return deadLetterCopyId(to, sender, death.redrives, record.returned_copy);
}

/** The parts of a message that its identity depends on. */
export function contentOf(message: QueueMessage): Content {
  const { body, key, tenant } = message;
  return { body, key, tenant, kind: headerOf(message, KIND_HEADER) };
}

/** The outbox id of a message that a relay has sent, or '' if it has no valid one. */
export function outboxIdOf(message: QueueMessage): string {
  const text = message.is_outbox_copy ? '' : headerOf(message, OUTBOX_ID_HEADER);
  return OUTBOX_ID.test(text) ? text : '';
}

function headerOf({ headers }: QueueMessage, wanted: string): string {
  const value = headers.find(({ name }) => name === wanted)?.value;
  return value === undefined ? '' : Buffer.from(value.buffer, value.byteOffset, value.length).toString();
}

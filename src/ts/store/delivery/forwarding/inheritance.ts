/** What a follow-up or a child takes over from the message that sends it. */
import { hasFeature } from '../../../common/queue_api/feature_levels.js';
import { encode, type ForwardedMessage, type QueueMessage } from '../../../protocol/messages.js';
import { partitionAmong } from '../../../store_client/queues/sending/partitioning.js';
import { NO_REQUEST_FIELDS } from '../../../store_client/queues/settling/ack_sends.js';

/** The fields of a sender that its messages inherit. */
export type Inherited = Pick<QueueMessage, 'tenant' | 'priority'>;

/**
 * Turns a send of a request into that of a command, whose record is `message` with what it inherits. The message must have
 * its identity already, because that comes only from what the program gave.
 */
export function withInheritance(
  send: ForwardedMessage,
  message: QueueMessage,
  sender: Inherited | undefined,
  level: number,
): ForwardedMessage {
  let { partition } = send;
  if (sender !== undefined && hasFeature(level, 'inherited_tenants')) {
    if (send.inherits_priority) message.priority = sender.priority;
    // Keys and `dedup_id`s hold within a tenant, so an inherited one would change which messages they order or drop.
    const is_unscoped = message.tenant === '' && message.key === '' && message.dedup_id === '';
    if (is_unscoped && sender.tenant !== '' && send.partition_count > 0) {
      message.tenant = sender.tenant;
      partition = partitionAmong(send.partition_count, sender.tenant);
    }
  }
  return { ...send, ...NO_REQUEST_FIELDS, partition, record: encode('QueueMessage', message) };
}

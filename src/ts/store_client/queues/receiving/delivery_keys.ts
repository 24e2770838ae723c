import { deliveredWorkId, type IdentifiedMessage, messageKey } from '../../../common/queue_api/identity.js';
import { EntryKind } from '../../../protocol/queues/workflows.js';
import type { ReceivedMessage } from './received_messages.js';

/** The parts of a leased message that its keys depend on. */
export type KeyedMessage = IdentifiedMessage & Pick<ReceivedMessage, 'renewal' | 'steps'>;

/** The keys of one delivery. */
export interface DeliveryKeys {
  readonly idempotency_key: string;
  /** Undefined for a message without stable keys. */
  readonly work_id: string | undefined;
  /** How often the message's workflow has continued as new. */
  readonly continuations: number;
}

/** Derives the keys of a message that a group has leased. */
export function keysOf(message: KeyedMessage, group: string): DeliveryKeys {
  const work_id = deliveredWorkId(message, message.renewal);
  const continuations = message.steps.find(({ kind }) => kind === EntryKind.start)?.continuations ?? 0;
  return { idempotency_key: messageKey(work_id ?? message.id, group, continuations), work_id, continuations };
}

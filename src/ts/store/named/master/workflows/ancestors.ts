/** Finds out whether an ancestor of a new child still blocks that child's key. */
import { decode, type MessageParent, type QueueMessage } from '../../../../protocol/messages.js';
import { hasReason } from '../../../../protocol/queues/errors.js';
import { parseMessageId } from '../../../../protocol/queues/ids.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import type { BacklogTools } from '../forwarding/backlog.js';
import { hashOf } from './names.js';

/** A child carries this many of the keys, and of the queues, of its nearest ancestors. */
export const ANCESTORS_MAX = 64;
const CALL_OPTIONS = { timeout_ms: 3_000 };

/** Identifies the key of a message in one group of a queue. */
export function blockedKey(queue_uid: number, group_id: number, { tenant, key }: QueueMessage): number {
  return hashOf(`${queue_uid} ${group_id} ${tenant.length}:${tenant}${key}`);
}

/** Asks the partitions of a message's ancestors. That happens only if a child has a key which one of them had. */
export class Ancestors {
  readonly #tools: BacklogTools;
  readonly #connection: QueueConnection;

  constructor(tools: BacklogTools, connection: QueueConnection) {
    this.#tools = tools;
    this.#connection = connection;
  }

  /** Whether `nearest` or an ancestor of it is unfinished and has the key. It is also true if the chain cannot be read. */
  async mayBlock(nearest: MessageParent | undefined, key: number): Promise<boolean> {
    for (let [parent, depth] = [nearest, 0]; parent?.blocked_keys.includes(key); depth += 1) {
      const ancestor = depth < ANCESTORS_MAX ? await this.#find(parent) : undefined;
      if (ancestor === undefined || ancestor.blocked_key === key) return true;
      parent = ancestor.parent;
    }
    return false;
  }

  /** Resolves to undefined if no queue has the message any more. */
  async #find({ queue: name, group, id }: MessageParent) {
    const queue = await this.#tools.findQueue(name);
    const address = queue && parseMessageId(queue, id);
    if (queue === undefined || !address) return undefined;
    const request = { id: address.id, steps_since_ms: Number.MAX_SAFE_INTEGER };
    const { messages } = await this.#connection
      .callPartition('FindMessage', { queue, index: address.index }, request, CALL_OPTIONS)
      .catch((error: unknown) => {
        if (hasReason(error, 'message_not_found', 'queue_not_found')) return { messages: [] };
        throw error;
      });
    if (messages[0] === undefined) return undefined;
    const message = decode('QueueMessage', messages[0].message);
    const group_id = queue.groups.find((each) => each.name === group)?.group_id;
    const status = messages.find((each) => each.group_id === group_id);
    const is_unfinished = status !== undefined && status.state !== 'settled' && status.state !== 'dead';
    const blocked_key = is_unfinished ? blockedKey(queue.queue_uid, status.group_id, message) : undefined;
    return { blocked_key, parent: message.parent };
  }
}

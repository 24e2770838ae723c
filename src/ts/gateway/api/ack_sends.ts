/** The messages that the elements of an ack request send. */
import { ACK_SENDS_MAX, checkBatch } from '../../protocol/queues/limits.js';
import type { AckSend } from '../../store_client/queues/ack_sends.js';
import { Name } from './fields.js';
import { ApiError } from './problem.js';
import type { Call } from './route.js';
import { type Static, Type } from './schema.js';
import { NewMessage, toMessage } from './send_routes.js';

/** A smaller request does not wait for its turn among the sends of its queue. */
const SMALL_BYTES_MAX = 64 * 1024;

const { handle_id: _only_for_pubs, ...MESSAGE_FIELDS } = NewMessage.properties;

/** The schema of the field `send` of an ack. */
export const AckSends = Type.Array(
  Type.Object(
    { queue: Name, ...MESSAGE_FIELDS },
    { title: 'AckSend', description: 'A message and its queue. It needs either `body` or `body_base64`.' },
  ),
  {
    maxItems: ACK_SENDS_MAX,
    description: 'Messages that are stored exactly once if the ack applies, and otherwise never.',
  },
);

/** Converts the messages of each ack. Rejects if one is invalid, or if the caller may not send to its queue. */
export async function readAckSends(
  { caller, exchange, bytes }: Call,
  acks: readonly { readonly send?: Static<typeof AckSends> }[],
): Promise<AckSend[][] | undefined> {
  if (acks.every(({ send = [] }) => send.length === 0)) return undefined;
  if (bytes.length > SMALL_BYTES_MAX) await exchange.waitToSend(bytes.length);
  let total_bytes = 0;
  return acks.map(({ send = [] }, ack_index) =>
    send.map(({ queue, ...json }, index) => {
      const path = `acks[${ack_index}].send[${index}]`;
      if (!caller.may('send', queue)) {
        throw new ApiError('forbidden', `${path} needs the right "send" on queue "${queue}"`, `${path}.queue`);
      }
      const message = toMessage(json, path);
      total_bytes += message.bytes;
      checkBatch(acks.length, total_bytes);
      return { queue, message };
    }),
  );
}

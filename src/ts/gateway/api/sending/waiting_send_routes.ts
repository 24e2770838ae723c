/** The routes that show and drop the messages that wait in one queue for another. */
import { BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';
import type { WaitingSend } from '../../../store_client/queues/sending/waiting_send_client.js';
import { Count, instant, Name, Next, PAGE_QUERY, QueueParams } from '../fields.js';
import { MESSAGE_FIELDS, messageJson } from '../messages/message_json.js';
import { invalidField } from '../problem.js';
import { type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';

/** The bodies are meant for other queues, so the right to receive from this one does not disclose them. */
const ADMIN = { right: 'admin', on_queue: true } as const;

const Listed = Type.Object(
  {
    ...MESSAGE_FIELDS,
    id: Type.String({ description: 'Identifies the send while it waits. The message gets another id in its target.' }),
    sent_at: instant('When the send began to wait.'),
    target: Type.String({ description: 'The name of the queue that the message is for.' }),
    reason: Type.Optional(Type.String({ description: 'Why the last attempt to move the message failed.' })),
  },
  { title: 'WaitingSend' },
);

const listWaitingSends = route({
  method: 'GET',
  url: '/v1/queues/:queue/waiting-sends',
  name: 'listWaitingSends',
  summary: 'List the messages that wait in this queue to be moved to their targets',
  access: ADMIN,
  params: QueueParams,
  query: Type.Object({ target: Type.Optional(Name), ...PAGE_QUERY }),
  replies: { 200: Type.Object({ messages: Type.Array(Listed), next: Next }) },
  async handle({ client, params, query }) {
    const { sends, next } = await client.waiting_sends.list(params.queue, query);
    return { messages: sends.map(sendJson), next: next || null };
  },
});

const dropWaitingSends = route({
  method: 'POST',
  url: '/v1/queues/:queue/waiting-sends/drop',
  name: 'dropWaitingSends',
  summary: 'Delete waiting sends',
  access: ADMIN,
  params: QueueParams,
  body: Type.Object(
    Type.AllOptional({
      ids: Type.Array(Type.String(), { maxItems: BATCH_MESSAGES_MAX }),
      all: Type.Boolean({ description: 'Selects all waiting sends, instead of `ids`.' }),
      target: Name,
    }),
    { description: 'With `target`, the request applies only to the sends for that queue.' },
  ),
  replies: { 200: Type.Object({ count: Count }) },
  async handle(call) {
    const { ids, all = false, target } = call.body;
    if (all === (ids !== undefined)) throw invalidField('ids', all ? 'must not be set with all' : 'or all is required');
    const selection = ids === undefined ? { all: true as const, target } : { ids, target };
    return {
      count: await call.client.waiting_sends.drop(call.params.queue, selection, await call.exchange.beginChange()),
    };
  },
});

/** The routes of this file. */
export const WAITING_SEND_ROUTES: readonly Route[] = [listWaitingSends, dropWaitingSends];

function sendJson({ id, queue: target, since_ms, reason, message }: WaitingSend): Static<typeof Listed> {
  return {
    target,
    ...(reason !== '' && { reason }),
    ...messageJson({ ...message, id, sequence_number: 0, sent_at_ms: since_ms }),
  };
}

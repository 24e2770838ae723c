/** The routes that show and remove messages and dead letters without leasing them. */
import { QueueError } from '../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX } from '../../protocol/queues/limits.js';
import { LISTED_STATES } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { DeadLetterSelection, MessagePage, MessageStatus } from '../../store_client/queues/admin_client.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import { beginChange } from './change.js';
import { requireRight } from './dispatch.js';
import { Count, Name, Next, PAGE_QUERY, QueueParams, shortText } from './fields.js';
import { requireGroup } from './group_rights.js';
import { decompressFitting, MESSAGE_FIELDS, messageJson } from './message_json.js';
import { invalidField } from './problem.js';
import { type Caller, type Route, route } from './route.js';
import { type Static, Type } from './schema.js';

const PAGE_SIZE = 100;
const READ = { right: 'read', on_queue: true, by_group: true } as const;
const ADMIN = { right: 'admin', on_queue: true } as const;

const Status = Type.Object({
  group: Type.String({ description: 'Empty if the queue has no group.' }),
  state: Type.Enum([...LISTED_STATES, 'settled']),
  attempts: Count,
  reason: Type.Optional(Type.String({ description: 'The last error of a dead letter.' })),
});
/** The schema of a page of messages. */
export const Page = Type.Object({
  messages: Type.Array(Type.Object({ ...MESSAGE_FIELDS, ...Status.properties }, { title: 'ListedMessage' })),
  next: Next,
});
const MessageParams = Type.Object({ queue: Name, id: Type.String() });

const listMessages = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages',
  name: 'listMessages',
  summary: "List a group's messages in one state",
  access: READ,
  params: QueueParams,
  query: Type.Object({
    ...Type.AllOptional({
      group: Name,
      state: Type.Enum(LISTED_STATES, { default: 'ready' }),
      key: shortText('Selects the messages with this key.'),
    }),
    ...PAGE_QUERY,
  }),
  replies: { 200: Page },
  async handle({ client, caller, params: { queue }, query }) {
    if (caller.may('read', queue)) return pageJson(await client.admin.listMessages(queue, query));
    const { group = DEFAULT_GROUP } = query;
    requireGroup(caller, 'read', queue, group);
    return pageJson(await client.admin.listMessages(queue, { ...query, group }));
  },
});

const getMessage = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages/:id',
  name: 'getMessage',
  summary: 'Show a message and its state in each group',
  access: READ,
  params: MessageParams,
  replies: { 200: Type.Object({ ...MESSAGE_FIELDS, groups: Type.Array(Status) }) },
  async handle({ client, caller, params }) {
    const stored = await client.admin.findMessage(params.queue, params.id);
    const [message = stored] = decompressFitting([stored]);
    const groups = message.groups.filter(({ group }) => caller.may('read', params.queue, group));
    if (groups.length === 0) requireRight(caller, 'read', params.queue);
    return { ...messageJson(message), groups: groups.map(statusJson) };
  },
});

const cancelMessage = route({
  method: 'DELETE',
  url: '/v1/queues/:queue/messages/:id',
  name: 'cancelMessage',
  summary: 'Remove a message for all groups, in any state',
  access: ADMIN,
  params: MessageParams,
  replies: { 204: null },
  handle: async (call) => call.client.admin.cancelMessage(call.params.queue, call.params.id, await beginChange(call)),
});

const listDeadLetters = route({
  method: 'GET',
  url: '/v1/queues/:queue/dead-letters',
  name: 'listDeadLetters',
  summary: 'List the dead letters of one group, or of all groups',
  access: READ,
  params: QueueParams,
  query: Type.Object({ group: Type.Optional(Name), ...PAGE_QUERY }),
  replies: { 200: Page },
  async handle({ client, caller, params: { queue }, query }) {
    if (query.group === undefined) return pageJson(await deadLettersOfAllGroups(client, caller, queue, query));
    requireGroup(caller, 'read', queue, query.group);
    return pageJson(await client.admin.listMessages(queue, { state: 'dead', ...query }));
  },
});

function removalRoute(action: 'redrive' | 'drop', summary: string): Route {
  return route({
    method: 'POST',
    url: `/v1/queues/:queue/dead-letters/${action}`,
    name: `${action}DeadLetters`,
    summary,
    access: ADMIN,
    params: QueueParams,
    body: Type.Object(
      Type.AllOptional({
        ids: Type.Array(Type.String(), { maxItems: BATCH_MESSAGES_MAX }),
        all: Type.Boolean({ description: 'Selects all dead letters, instead of `ids`.' }),
        group: Name,
      }),
      { description: 'Without `group`, the request applies to every group.' },
    ),
    replies: { 200: Type.Object({ count: Count }) },
    async handle(call) {
      const { client } = call;
      const { queue } = call.params;
      const { ids, all = false, group } = call.body;
      if (all === (ids !== undefined))
        throw invalidField('ids', all ? 'must not be set with all' : 'or all is required');
      const selection: DeadLetterSelection = ids === undefined ? { all: true } : { ids };
      const options = await beginChange(call);
      let count = 0;
      try {
        for (const each of group === undefined ? await leaseGroups(client, queue) : [group]) {
          count += await client.admin[action](queue, each, selection, options);
        }
      } catch (error) {
        throw count > 0 && error instanceof QueueError ? new QueueError(error.reason, error.message, true) : error;
      }
      return { count };
    },
  });
}

/** The routes of this file. */
export const MESSAGE_ROUTES: readonly Route[] = [
  listMessages,
  getMessage,
  cancelMessage,
  listDeadLetters,
  removalRoute('redrive', 'Deliver dead letters again, with their attempts reset'),
  removalRoute('drop', 'Delete dead letters'),
];

async function leaseGroups(client: QueueClient, queue: string): Promise<string[]> {
  const { groups } = await client.catalog.getQueue(queue);
  return groups.flatMap(({ name, uses_cursors }) => (uses_cursors ? [] : [name])).sort();
}

/** Reads a page group by group. Its token has the form "group~token within the group". */
async function deadLettersOfAllGroups(
  client: QueueClient,
  caller: Caller,
  queue: string,
  { after = '', limit = PAGE_SIZE }: { readonly after?: string; readonly limit?: number },
): Promise<MessagePage> {
  const [first_group = '', position] = after.split('~');
  if (after !== '' && position === undefined) throw invalidField('after', 'must be the next of an earlier page');
  const messages: MessagePage['messages'] = [];
  let bytes = 0;
  for (const group of await leaseGroups(client, queue)) {
    if (group < first_group || !caller.may('read', queue, group)) continue;
    if (messages.length === limit) return { messages, next: `${group}~` };
    const start = group === first_group ? (position ?? '') : '';
    const page = await client.admin.listMessages(queue, {
      group,
      state: 'dead',
      after: start,
      limit: limit - messages.length,
    });
    bytes += page.messages.reduce((total, { body }) => total + body.length, 0);
    if (messages.length > 0 && bytes > BATCH_BYTES_MAX) return { messages, next: `${group}~` };
    messages.push(...page.messages);
    if (page.next !== '') return { messages, next: `${group}~${page.next}` };
  }
  return { messages, next: '' };
}

/** Items that would not fit into the reply after decompression stay compressed, because a page cannot be cut. */
function pageJson({ messages, next }: MessagePage): Static<typeof Page> {
  const plain = decompressFitting(messages);
  const listed = messages.map((message, at) => ({ ...messageJson(plain[at] ?? message), ...statusJson(message) }));
  return { messages: listed, next: next || null };
}

function statusJson({ group, state, attempts, reason }: MessageStatus): Static<typeof Status> {
  return { group, state, attempts, ...(state === 'dead' && { reason }) };
}

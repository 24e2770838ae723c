/** The routes that show messages and dead letters without leasing them, and that act on one message. */
import { SOME_GROUP } from '../../../protocol/queues/keys.js';
import { BATCH_BYTES_MAX, checkKey, RECEIVE_WAIT_MS_MAX } from '../../../protocol/queues/limits.js';
import { LISTED_STATES, OUTCOMES } from '../../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../../protocol/queues/settings.js';
import { leaseGroups } from '../../../store_client/queues/admin/dead_letter_removal.js';
import {
  hasTooManyHeaders,
  type ListOptions,
  type MessagePage,
  type MessageStatus,
  ScanTotals,
  sizeOfPage,
} from '../../../store_client/queues/inspecting/message_pages.js';
import type { FoundMessage, MessageSelector } from '../../../store_client/queues/inspecting/status_client.js';
import type { QueueClient } from '../../../store_client/queues/queue_client.js';
import {
  followWithoutContent,
  listWithoutContent,
  wholeStatusWithoutContent,
} from '../content/reads_without_content.js';
import { ContentHidden, messageWithoutContent, statusWithoutContent } from '../content/visible_fields.js';
import { listOfMessages } from '../encodings/json_reply.js';
import {
  Count,
  duration,
  GroupOrDefault,
  instant,
  Name,
  Next,
  PAGE_QUERY,
  parseInstant,
  QueueParams,
  shortText,
} from '../fields.js';
import { requireGroup, requireView } from '../group_rights.js';
import { Force } from '../left_out.js';
import type { Caller, OperationCall } from '../operation.js';
import { requireRight } from '../operation.js';
import { ABORT_FIELDS } from '../outbox/source_rows.js';
import { ApiError, invalidField } from '../problem.js';
import { decompressFitting } from '../receiving/receive.js';
import { type Call, type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';
import { CONTAINS_MEANING, KEY_FILTER, Kind, Reason, WaitingStep } from './filters.js';
import { MESSAGE_FIELDS, messageJson } from './message_json.js';
import { Status, statusJson } from './status_json.js';

const PAGE_SIZE = 100;
const STATUS_TAG_LENGTH_MAX = 64;
const READ = { right: 'read', on_queue: true, by_group: true } as const;
const VIEW = { ...READ, or: 'operate' } as const;
const CONTROL = { right: 'control', on_queue: true } as const;
const REPAIR = { ...CONTROL, or: 'operate' } as const;

/** The schema of a page of messages. */
export const Page = Type.Object({
  messages: Type.Array(Type.Object({ ...MESSAGE_FIELDS, ...Status.properties }, { title: 'ListedMessage' })),
  next: Next,
  ...Type.AllOptional({
    scanned: Type.Integer({
      description: 'With `contains` or `kind`: the number of messages of the state that this request has examined.',
    }),
  }),
});
const Contains = shortText(
  `${CONTAINS_MEANING} A page may be short or empty without being the last. It needs the right \`read\`.`,
);
const MessageParams = Type.Object({ queue: Name, id: Type.String() });

const listMessages = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages',
  name: 'listMessages',
  summary: "List a group's messages in one state, or those that it has finished",
  access: VIEW,
  params: QueueParams,
  query: Type.Object({
    ...Type.AllOptional({
      group: GroupOrDefault,
      state: Type.Enum([...LISTED_STATES, 'settled'], {
        default: 'ready',
        description: '`settled` lists the finished messages of the history. `outcome` and `order=desc` imply it.',
      }),
      outcome: Type.Enum(OUTCOMES, { description: 'Selects the finished messages with this outcome.' }),
      order: Type.Enum(['asc', 'desc'], {
        default: 'asc',
        description: 'Finished messages are sorted by the time at which the group finished them.',
      }),
      ...KEY_FILTER,
      waiting_step: WaitingStep,
      contains: Contains,
      kind: Kind,
    }),
    ...PAGE_QUERY,
  }),
  replies: { 200: Page },
  async handle({ client, caller, params: { queue }, query }) {
    return pageJson(caller, queue, await listGroup(client, caller, queue, query));
  },
});

/** The schema of a message with its status in each group. */
export const MessageWithStatus = Type.Object({
  ...MESSAGE_FIELDS,
  groups: Type.Array(Status),
  content_hidden: Type.Optional(ContentHidden),
});
const WAIT_QUERY = Type.AllOptional({
  group: Type.String({ ...Name, description: 'The group that `wait_ms` waits for. The default is "default".' }),
  wait_ms: Type.Integer({
    minimum: 0,
    maximum: RECEIVE_WAIT_MS_MAX,
    default: 0,
    description: 'How long to wait until the group has an `outcome`. After that, the reply has the status as it is.',
  }),
  steps_since: instant('Leaves out `carried`, and the `steps` that were recorded up to this time.'),
});

const getMessage = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages/:id',
  name: 'getMessage',
  summary: 'Show a message and its status in each group, or wait for its outcome',
  access: VIEW,
  params: MessageParams,
  query: Type.Object(WAIT_QUERY),
  replies: { 200: MessageWithStatus },
  handle: (call) => showMessage(call, call.params.id),
});

const getMessageByDedupId = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages/by-dedup-id',
  name: 'getMessageByDedupId',
  summary: 'Show the message that was sent with a `dedup_id`, while the queue remembers that id',
  access: READ,
  params: QueueParams,
  query: Type.Object({
    dedup_id: shortText('The `dedup_id` of the message.'),
    ...Type.AllOptional({
      key: shortText('The key of the message, if it has one.'),
      tenant: shortText('The tenant of the message, if it has one.'),
    }),
    ...WAIT_QUERY,
  }),
  replies: { 200: MessageWithStatus },
  handle: (call) => showMessage(call, call.query),
});

const followStatus = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages/:id/status',
  name: 'followStatus',
  summary: "Show a message's status in one group, or wait until it changes",
  access: VIEW,
  params: MessageParams,
  query: Type.Object(
    Type.AllOptional({
      group: GroupOrDefault,
      changed_from: Type.String({
        maxLength: STATUS_TAG_LENGTH_MAX,
        description: 'The `status_tag` of the previous reply. Without it, the reply comes at once.',
      }),
      wait_ms: Type.Integer({
        minimum: 0,
        maximum: RECEIVE_WAIT_MS_MAX,
        default: 0,
        description: 'How long to wait for another tag or an `outcome`. After that, the reply has the status as it is.',
      }),
    }),
  ),
  replies: {
    200: Type.Object({
      ...Status.properties,
      ...Type.AllOptional({
        status_tag: Type.String({
          description:
            'Changes with the status, except for its times and its `steps`. During a failover it may be absent.',
        }),
      }),
    }),
  },
  async handle({ client, caller, params: { queue, id }, query, exchange }) {
    const { group = DEFAULT_GROUP, changed_from = '' } = query;
    const sees_content = requireView(caller, queue, group);
    const read = async (tag: string, wait_ms: number): Promise<MessageStatus> => {
      const options = { group, wait_ms, changed_from: tag, signal: exchange.signal };
      const { groups } = await exchange.whileWaiting(queue, () => client.status.awaitOutcome(queue, id, options));
      const status = groups.find((each) => each.group === group);
      if (status === undefined) throw new ApiError('group_not_found', `the group "${group}" has been deleted`);
      return status;
    };
    const wait_ms = (changed_from !== '' && query.wait_ms) || 1;
    if (!sees_content) return followWithoutContent(read, changed_from, wait_ms);
    const status = await read(changed_from, wait_ms);
    return { ...statusJson(status), status_tag: status.details?.status_tag || undefined };
  },
});

const rescheduleMessage = route({
  method: 'POST',
  url: '/v1/queues/:queue/messages/:id/reschedule',
  name: 'rescheduleMessage',
  summary: 'Run a delayed, retrying or suspended message now, or move its time',
  access: REPAIR,
  params: MessageParams,
  body: Type.Object(
    Type.AllOptional({
      delay_ms: duration('The new wait, from now. 0 makes the message ready at once.'),
      deliver_at: instant('The new time, instead of `delay_ms`.'),
      group: Type.String({ ...Name, description: 'The group whose retry moves. The default is every group.' }),
      waiting_step: shortText("Moves only the workflow's wait or backoff of this name."),
      generation: Type.Integer({
        ...Count,
        maximum: Number.MAX_SAFE_INTEGER,
        description: 'With `waiting_step`: moves it only in this generation of the workflow.',
      }),
    }),
    {
      description:
        'The delay with which a message was sent always moves for all groups. In a queue with several groups, ' +
        'a wait for a signal or for children moves only with `group` or `waiting_step`. ' +
        'The right `operate` may only end the wait for a retry, with a `delay_ms` of 0.',
    },
  ),
  replies: { 200: Type.Object({ count: Type.Integer({ description: 'The number of waits that have moved.' }) }) },
  async handle(call) {
    const { delay_ms, deliver_at, group, waiting_step, generation } = call.body;
    if (generation !== undefined && waiting_step === undefined) throw invalidField('generation', 'needs waiting_step');
    if ((delay_ms === undefined) === (deliver_at === undefined)) {
      throw invalidField(
        'delay_ms',
        deliver_at === undefined ? 'or deliver_at is required' : 'must not be set with deliver_at',
      );
    }
    const time = deliver_at === undefined ? { delay_ms } : { deliver_at_ms: parseInstant(deliver_at, 'deliver_at') };
    const { queue, id } = call.params;
    if (delay_ms !== 0) requireRight(call.caller, 'control', queue);
    // The end of any other wait may skip an approval, or run work before its time.
    const only_retries = !call.caller.may('control', queue);
    const count = await call.client.status.reschedule(
      queue,
      id,
      { group, waiting_step, generation, ...time, ...(only_retries && { only_retries }) },
      await call.exchange.beginChange(),
    );
    if (count > 0) return { count };
    if (only_retries) await refuseOtherWaits(call, queue, id, group);
    if (waiting_step !== undefined)
      throw new ApiError('conflict', `the message does not wait at step "${waiting_step}": see its status`);
    const remedy = group === undefined ? ', and name the group to end a wait for a signal or for children' : '';
    throw new ApiError('conflict', `the message waits neither for a delay nor for a retry: see its status${remedy}`);
  },
});

const cancelMessage = route({
  method: 'DELETE',
  url: '/v1/queues/:queue/messages/:id',
  name: 'cancelMessage',
  summary: 'Remove a message for all groups, in any state',
  access: CONTROL,
  params: MessageParams,
  query: Type.Object({ force: Type.Optional(Force) }),
  replies: { 204: null },
  handle: async ({ client, params: { queue, id }, query: { force }, exchange }) =>
    client.admin.cancelMessage(queue, id, { force, ...(await exchange.beginChange()) }),
});

const AbortResult = Type.Object({
  ...MessageWithStatus.properties,
  abort_applied: Type.Boolean({
    description:
      'False if the message had already finished or has moved to the `dead_letter_queue`, and with `too_late`.',
  }),
  too_late: Type.Optional(
    Type.Boolean({ description: 'Set if the workflow can undo nothing any more, so that it ignores the abort.' }),
  ),
});

const abortMessage = route({
  method: 'POST',
  url: '/v1/queues/:queue/messages/:id/abort',
  name: 'abortMessage',
  summary: 'End a waiting or dead message, or ask the handler of a running one to stop',
  access: REPAIR,
  params: MessageParams,
  body: Type.Object(ABORT_FIELDS, {
    description: 'A message that a group has finished stays as it is there, unless it is a dead letter.',
  }),
  replies: { 200: AbortResult },
  async handle(call) {
    const { queue, id } = call.params;
    if (call.body.force) requireRight(call.caller, 'control', queue);
    const stored = await call.client.status.abort(queue, id, call.body, await call.exchange.beginChange());
    return {
      ...(await withStatusJson(call, queue, stored)),
      abort_applied: stored.abort_applied,
      ...(stored.too_late && { too_late: true }),
    };
  },
});

const listDeadLetters = route({
  method: 'GET',
  url: '/v1/queues/:queue/dead-letters',
  name: 'listDeadLetters',
  summary: 'List the dead letters of one group, or of all groups',
  access: VIEW,
  params: QueueParams,
  query: Type.Object({
    ...Type.AllOptional({ group: Name, reason: Reason, ...KEY_FILTER, contains: Contains, kind: Kind }),
    ...PAGE_QUERY,
  }),
  replies: { 200: Page },
  async handle({ client, caller, params: { queue }, query }) {
    const page = await (query.group === undefined
      ? deadLettersOfAllGroups(client, caller, queue, query)
      : listGroup(client, caller, queue, { state: 'dead', ...query }));
    return pageJson(caller, queue, page);
  },
});

const listWorkers = route({
  method: 'GET',
  url: '/v1/queues/:queue/groups/:group/workers',
  name: 'listWorkers',
  summary: 'List up to 1,000 of the workers that have received from a group in the last 30 s, sorted by name',
  access: { right: 'monitor', on_queue: true },
  params: Type.Object({ queue: Name, group: Name }),
  replies: { 200: Type.Object({ workers: Type.Array(Type.Object({ name: Type.String() })) }) },
  async handle({ client, params: { queue, group } }) {
    return { workers: (await client.status.listWorkers(queue, group)).map((name) => ({ name })) };
  },
});

/** The routes of this file. */
export const MESSAGE_ROUTES: readonly Route[] = [
  listMessages,
  getMessage,
  getMessageByDedupId,
  followStatus,
  rescheduleMessage,
  abortMessage,
  cancelMessage,
  listDeadLetters,
  listWorkers,
];

async function showMessage(
  {
    client,
    caller,
    params: { queue },
    query,
    exchange,
  }: Call<{ queue: string }, { group?: string; wait_ms?: number; steps_since?: string }>,
  which: MessageSelector,
): Promise<Static<typeof MessageWithStatus>> {
  const { group = DEFAULT_GROUP, wait_ms = 0, steps_since } = query;
  const steps_since_ms = steps_since === undefined ? undefined : parseInstant(steps_since, 'steps_since');
  if (query.group !== undefined || wait_ms > 0) requireView(caller, queue, group);
  const stored = await (wait_ms === 0
    ? client.status.find(queue, which, { steps_since_ms })
    : exchange.whileWaiting(queue, () =>
        client.status.awaitOutcome(queue, which, { group, wait_ms, steps_since_ms, signal: exchange.signal }),
      ));
  return withStatusJson({ client, caller }, queue, stored, steps_since_ms);
}

/** Converts what the caller may see of a message. The right `read` on one of its groups shows its body. */
async function withStatusJson(
  { client, caller }: Pick<OperationCall, 'client' | 'caller'>,
  queue: string,
  stored: FoundMessage,
  steps_since_ms?: number,
): Promise<Static<typeof MessageWithStatus>> {
  const mayRead = ({ group }: MessageStatus): boolean => caller.may('read', queue, group);
  const statuses = caller.may('operate', queue) ? stored.groups : stored.groups.filter(mayRead);
  if (statuses.length === 0) requireRight(caller, 'read', queue);
  const [message = stored] = decompressFitting([stored]);
  const json = statuses.some(mayRead) ? messageJson(message) : messageWithoutContent(messageJson(message));
  const { id, parent } = json;
  const groups: Static<typeof Status>[] = [];
  for (const each of statuses) {
    const status = mayRead(each)
      ? statusJson(each)
      : await wholeStatusWithoutContent(client, { queue, id, steps_since_ms }, each);
    groups.push({ ...status, ...(parent && { parent }) });
  }
  return { ...json, groups };
}

/** Explains to a caller who may only end retries why a waiting message has not moved. */
async function refuseOtherWaits({ client }: OperationCall, queue: string, id: string, group?: string): Promise<void> {
  const { groups } = await client.status.find(queue, id);
  const waits = groups.filter((each) => each.state === 'delayed' && each.group === (group ?? each.group));
  if (waits.every(({ details }) => details?.waiting_for === 'retry')) return;
  throw new ApiError('forbidden', `ending another wait than a retry needs the right "control" on queue "${queue}"`);
}

/** Reads a page of one group for a caller who may view it. Only a caller who sees content may search it. */
function listGroup(client: QueueClient, caller: Caller, queue: string, options: ListOptions): Promise<MessagePage> {
  if (caller.may('read', queue)) return client.admin.listMessages(queue, options);
  const { group = DEFAULT_GROUP } = options;
  if (options.contains !== undefined) requireGroup(caller, 'read', queue, group);
  return requireView(caller, queue, group)
    ? client.admin.listMessages(queue, { ...options, group })
    : listWithoutContent(client, queue, options);
}

/** Reads a page group by group. Its token has the form "group~token within the group". */
async function deadLettersOfAllGroups(
  client: QueueClient,
  caller: Caller,
  queue: string,
  {
    after = '',
    limit = PAGE_SIZE,
    contains,
    ...filter
  }: Pick<ListOptions, 'after' | 'limit' | 'reason' | 'key' | 'tenant' | 'contains' | 'kind'>,
): Promise<MessagePage> {
  checkKey('contains', contains ?? '');
  if (contains !== undefined && !caller.may('read', queue, SOME_GROUP)) requireRight(caller, 'read', queue);
  const lists_all = contains === undefined && caller.may('operate', queue);
  const [first_group = '', position] = after.split('~');
  if (after !== '' && position === undefined) throw invalidField('after', 'must be the next of an earlier page');
  const messages: MessagePage['messages'] = [];
  let bytes = 0;
  const totals = new ScanTotals({ contains, kind: filter.kind });
  for (const group of leaseGroups(await client.catalog.getQueue(queue))) {
    if (group < first_group || !(lists_all || caller.may('read', queue, group))) continue;
    if (messages.length === limit || totals.is_exhausted) return totals.page(messages, `${group}~`);
    const start = group === first_group ? (position ?? '') : '';
    const page = await listGroup(client, caller, queue, {
      group,
      state: 'dead',
      contains,
      after: start,
      limit: limit - messages.length,
      ...filter,
    });
    bytes += sizeOfPage(page);
    const is_full = bytes > BATCH_BYTES_MAX || hasTooManyHeaders([...messages, ...page.messages]);
    if (messages.length > 0 && is_full) return totals.page(messages, `${group}~`);
    totals.add(page);
    messages.push(...page.messages);
    if (page.next !== '') return totals.page(messages, `${group}~${page.next}`);
  }
  return totals.page(messages, '');
}

/** Items that would not fit into the reply after decompression stay compressed, because a page cannot be cut. */
function pageJson(caller: Caller, queue: string, { messages, next, scanned }: MessagePage): Static<typeof Page> {
  const plain = decompressFitting(messages);
  const groups = [...new Set(messages.map(({ group }) => group))];
  const readable = groups.filter((group) => caller.may('read', queue, group));
  const listed = listOfMessages(
    messages.map((message, at) => plain[at] ?? message),
    (message) => {
      const [json, status] = [messageJson(message), statusJson(message)];
      if (readable.includes(message.group)) return { ...json, ...status };
      return { ...messageWithoutContent(json), ...statusWithoutContent(status) };
    },
  );
  return { messages: listed, next: next || null, ...(scanned !== undefined && { scanned }) };
}

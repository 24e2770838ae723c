/** The routes of workflows that need no lease: signals and children. step_routes.ts has the others. */
import { CHILDREN_MAX, SIGNAL_VALUE_BYTES_MAX } from '../../protocol/queues/limits.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import { CHILD_OUTCOMES } from '../../protocol/queues/workflows.js';
import type { MessageSelector } from '../../store_client/queues/status_client.js';
import { Count, GroupOrDefault, Name, Next, PAGE_QUERY, shortText } from './fields.js';
import { requireGroup } from './group_rights.js';
import { invalidField } from './problem.js';
import { RESULT_FIELDS, resultJson } from './result_json.js';
import { type Call, type Route, route } from './route.js';
import { Type } from './schema.js';
import { checkValue, jsonText, STEP_ROUTES } from './step_routes.js';

const SignalName = shortText('The name of the wait that the signal ends.');
const SIGNAL_FIELDS = {
  value: jsonText('The value of up to 64 KiB. The default is null.'),
  id: Type.Optional(shortText('Each new id adds a value. Without an id, only the first value of a name counts.')),
};
const SIGNAL = {
  method: 'POST',
  access: { right: 'send', on_queue: true },
  // JSON may write each byte of a value as six characters.
  body_bytes_max: 8 * SIGNAL_VALUE_BYTES_MAX,
  replies: {
    200: Type.Object({
      duplicate: Type.Boolean({ description: 'Whether an earlier value stays in place.' }),
      late: Type.Boolean({
        description: 'Whether the wait of this name is over, so that no wait will read the signal.',
      }),
    }),
  },
} as const;

const signalMessage = route({
  url: '/v1/queues/:queue/messages/:id/signals/:name',
  name: 'signalMessage',
  summary: 'Store a signal for a message, in every group that has not finished it',
  ...SIGNAL,
  params: Type.Object({ queue: Name, id: Type.String(), name: SignalName }),
  body: Type.Object(SIGNAL_FIELDS),
  handle: (call) => signal(call, call.params.id),
});

const signalMessageByDedupId = route({
  url: '/v1/queues/:queue/messages/by-dedup-id/signals/:name',
  name: 'signalMessageByDedupId',
  summary: 'Store a signal for the message that was sent with a `dedup_id`',
  ...SIGNAL,
  params: Type.Object({ queue: Name, name: SignalName }),
  body: Type.Object({
    dedup_id: shortText('The `dedup_id` of the message.'),
    key: Type.Optional(shortText('The key of the message, if it has one.')),
    tenant: Type.Optional(shortText('The tenant of the message, if it has one.')),
    ...SIGNAL_FIELDS,
  }),
  handle: (call) => signal(call, call.body),
});

/** The schema of a page of children. */
export const ChildrenPage = Type.Object({
  children: Type.Array(
    Type.Object(
      {
        index: Type.Integer({ description: "The child's place among all children of its parent, from 0." }),
        queue: Type.String(),
        ...Type.AllOptional({
          id: Type.String({ description: 'Missing if the child is lost, or has not reached its queue.' }),
          outcome: Type.Enum(CHILD_OUTCOMES, { description: 'The first outcome of the child.' }),
          reason: Type.String({ description: 'The last error of a dead letter, or the reason of an abort.' }),
          ...RESULT_FIELDS,
        }),
      },
      { title: 'Child' },
    ),
  ),
  next: Next,
});

const listChildren = route({
  method: 'GET',
  url: '/v1/queues/:queue/messages/:id/children',
  name: 'listChildren',
  summary: 'List the children of a message that have failed or have a result',
  access: { right: 'read', on_queue: true, by_group: true },
  params: Type.Object({ queue: Name, id: Type.String() }),
  query: Type.Object({
    ...Type.AllOptional({
      group: GroupOrDefault,
      spawn: shortText('Selects the children of this spawn. `finished` then counts only those.'),
      finished: Type.Integer({
        ...Count,
        maximum: CHILDREN_MAX,
        description: "A join's `acknowledged` plus `failed`. It leaves out the children that ended after that join.",
      }),
      unfinished: Type.Boolean({ description: 'Lists the first children without an outcome instead, on one page.' }),
    }),
    ...PAGE_QUERY,
  }),
  replies: { 200: ChildrenPage },
  async handle({ client, caller, params, query: { after = '', ...query } }) {
    requireGroup(caller, 'read', params.queue, query.group ?? DEFAULT_GROUP);
    if (!/^\d{0,6}$/.test(after)) throw invalidField('after', 'must be the next of an earlier page');
    const from = after === '' ? 0 : Number(after) + 1;
    const page = await client.workflows.listChildren(params.queue, params.id, { from, ...query });
    const children = page.children.map(({ index, queue, id, outcome, reason, ...result }) => {
      return {
        index,
        queue,
        ...(id && { id }),
        ...(outcome && { outcome }),
        ...(reason && { reason }),
        ...resultJson(result),
      };
    });
    return { children, next: page.next === 0 ? null : String(page.next - 1) };
  },
});

/** The routes of this file. */
export const WORKFLOW_ROUTES: readonly Route[] = [...STEP_ROUTES, signalMessage, signalMessageByDedupId, listChildren];

async function signal(
  {
    client,
    exchange,
    params: { queue, name },
    body: { value = 'null', id },
  }: Call<{ queue: string; name: string }, unknown, { value?: string; id?: string }>,
  which: MessageSelector,
): Promise<{ duplicate: boolean; late: boolean }> {
  checkValue(name, value, SIGNAL_VALUE_BYTES_MAX);
  return client.workflows.signal(queue, which, { name, value, id }, await exchange.beginChange());
}

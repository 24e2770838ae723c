/** The routes of workflows: steps, waits, signals and children. */
import { mapInTurns } from '../../common/turn_budget.js';
import { BATCH_MESSAGES_MAX, CHILDREN_MAX, STEP_VALUE_BYTES_MAX } from '../../protocol/queues/limits.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import { CHILD_OUTCOMES, checkEntry } from '../../protocol/queues/workflows.js';
import type { MessageSelector } from '../../store_client/queues/status_client.js';
import { Count, duration, Name, Next, PAGE_QUERY, QueueParams, shortText } from './fields.js';
import { requireGroup, requireReceipts } from './group_rights.js';
import { requireRight } from './operation.js';
import { invalidField } from './problem.js';
import { type Call, type Route, route } from './route.js';
import { Type } from './schema.js';
import { NewMessage, SEND_JSON_BYTES_MAX, toMessage } from './send_routes.js';
import { SMALL_BYTES_MAX } from './settle.js';
import { RESULT_FIELDS, resultJson } from './status_json.js';

/** JSON may write each byte of a value as six characters. */
const VALUE_BODY_BYTES_MAX = 8 * STEP_VALUE_BYTES_MAX;
const ON_LEASE = {
  method: 'POST',
  access: { right: 'receive', on_queue: true, by_group: true },
  params: QueueParams,
} as const;
const STEP = { receipt: Type.String(), name: shortText('Identifies the step within its message and group.') };

const jsonText = (description: string) =>
  Type.Optional(Type.String({ contentMediaType: 'application/json', description: `${description} It is JSON text.` }));

const recordStep = route({
  url: '/v1/queues/:queue/steps',
  name: 'recordStep',
  summary: "Record the value of a step in a leased message's journal",
  ...ON_LEASE,
  body_bytes_max: VALUE_BODY_BYTES_MAX,
  body: Type.Object({ ...STEP, value: jsonText('The value of up to 64 KiB, if the step has one.') }),
  replies: { 200: Type.Object({ value: jsonText('The first value that was recorded under this name.') }) },
  async handle(call) {
    checkValue(call.body.name, call.body.value);
    await requireLease(call);
    return { value: (await call.client.workflows.record(call.params.queue, call.body)) || undefined };
  },
});

const suspend = route({
  url: '/v1/queues/:queue/suspend',
  name: 'suspend',
  summary: 'End a lease until a time, a signal or the end of all children, unless that wait is over',
  ...ON_LEASE,
  body: Type.Object({
    ...STEP,
    for: Type.Enum(['time', 'signal', 'children'], { description: 'A signal must have the name of the step.' }),
    timeout_ms: Type.Optional(duration('The longest wait, from the first request. A wait for `time` needs it.')),
  }),
  replies: {
    200: Type.Object({
      suspended: Type.Boolean({ description: 'If true, repeat the request when the message is delivered again.' }),
      value: jsonText(
        'The value of the signal, or the `total`, `acknowledged`, `failed` and `timed_out` of the children.',
      ),
    }),
  },
  async handle(call) {
    if (call.body.for === 'time' && call.body.timeout_ms === undefined)
      throw invalidField('timeout_ms', 'is required in a wait for time');
    if (call.body.for === 'signal' && /^\.\.?$/.test(call.body.name))
      throw invalidField('name', 'must not be "." or "..", which the URL of a signal cannot contain');
    await requireLease(call);
    const { suspended, value } = await call.client.workflows.suspend(call.params.queue, call.body);
    return { suspended, value: value || undefined };
  },
});

const {
  handle_id: _pub,
  dedup_id: _id,
  dedup_mode: _mode,
  max_delay_ms: _delay,
  ...CHILD_FIELDS
} = NewMessage.properties;

const spawn = route({
  url: '/v1/queues/:queue/spawn',
  name: 'spawn',
  summary: 'Store children of a leased message, each exactly once',
  ...ON_LEASE,
  body_bytes_max: SEND_JSON_BYTES_MAX,
  body: Type.Object({
    ...STEP,
    queue: Name,
    messages: Type.Array(Type.Object(CHILD_FIELDS, { title: 'NewChild' }), { maxItems: BATCH_MESSAGES_MAX }),
    ...Type.AllOptional({
      group: Type.String({ ...Name, description: 'The group whose outcome counts. The default is "default".' }),
      first_index: Type.Integer({
        minimum: 0,
        maximum: CHILDREN_MAX,
        default: 0,
        description: 'The number of messages in the earlier parts of this spawn.',
      }),
      done: Type.Boolean({ default: true, description: 'Whether this is the last part.' }),
    }),
  }),
  replies: {
    200: Type.Object({ count: Type.Integer({ description: 'The number of messages of the spawn so far.' }) }),
  },
  async handle(call) {
    const { caller, body, bytes } = call;
    await requireLease(call);
    requireRight(caller, 'send', body.queue);
    if (bytes.length > SMALL_BYTES_MAX) await call.exchange.waitToSend(bytes.length);
    const read = (each: (typeof body.messages)[number], at: number) => toMessage(each, `messages[${at}]`, call.clock);
    const messages = call.exchange.is_large_send ? await mapInTurns(body.messages, read) : body.messages.map(read);
    const shares_details = caller.may('read', body.queue, body.group ?? DEFAULT_GROUP);
    return { count: await call.client.workflows.spawn(call.params.queue, { ...body, messages, shares_details }) };
  },
});

const SignalName = shortText('The name of the wait that the signal ends.');
const SignalValue = jsonText('The value of up to 64 KiB. The default is null.');
const SIGNAL = {
  method: 'POST',
  access: { right: 'send', on_queue: true },
  body_bytes_max: VALUE_BODY_BYTES_MAX,
  replies: {
    200: Type.Object({ duplicate: Type.Boolean({ description: 'Whether an earlier value stays in place.' }) }),
  },
} as const;

const signalMessage = route({
  url: '/v1/queues/:queue/messages/:id/signals/:name',
  name: 'signalMessage',
  summary: 'Store a signal for a message, in every group that has not finished it',
  ...SIGNAL,
  params: Type.Object({ queue: Name, id: Type.String(), name: SignalName }),
  body: Type.Object({ value: SignalValue }),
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
    value: SignalValue,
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
      group: Name,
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
export const WORKFLOW_ROUTES: readonly Route[] = [
  recordStep,
  suspend,
  spawn,
  signalMessage,
  signalMessageByDedupId,
  listChildren,
];

async function signal(
  {
    client,
    exchange,
    params: { queue, name },
    body: { value = 'null' },
  }: Call<{ queue: string; name: string }, unknown, { value?: string }>,
  which: MessageSelector,
): Promise<{ duplicate: boolean }> {
  checkValue(name, value);
  return { duplicate: await client.workflows.signal(queue, which, name, value, await exchange.beginChange()) };
}

function requireLease(call: Call<{ queue: string }, unknown, { receipt: string }>): Promise<void> | undefined {
  const { queue } = call.params;
  return call.caller.may('receive', queue) ? undefined : requireReceipts(call, queue, [call.body.receipt]);
}

/** The first value wins, so one that a client cannot parse would fail every later attempt. */
function checkValue(name: string, value: string | undefined): void {
  if (value === undefined) return;
  checkEntry(name, value);
  try {
    JSON.parse(value);
  } catch {
    throw invalidField('value', 'must be JSON text, such as "42" or "\\"yes\\""');
  }
}

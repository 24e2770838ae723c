/** The routes that manage the groups of a queue. */
import type { QueueEntry } from '../../protocol/messages.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import { Count, instant, Name, Next, PAGE_QUERY, parseInstant, QueueParams, shortText } from './fields.js';
import { ApiError, invalidField } from './problem.js';
import {
  GROUP_FIELDS,
  GROUP_SETTINGS,
  Group,
  groupJson,
  IGNORED_GROUP_FIELDS,
  readCounts,
  settingsFromJson,
} from './queue_json.js';
import { Reply, type Route, route } from './route.js';
import { type Static, Type } from './schema.js';

const URL = '/v1/queues/:queue/groups/:group';
const ADMIN = { right: 'admin', on_queue: true } as const;
const GroupParams = Type.Object({ queue: Name, group: Name });
const CountedGroup = Type.Object(
  { count: Count, ...GROUP_FIELDS },
  { description: 'The group, and the number of messages that the request affected.' },
);

const putGroup = route({
  method: 'PUT',
  url: URL,
  name: 'putGroup',
  summary: 'Create a group, or replace the settings that it overrides',
  access: ADMIN,
  params: GroupParams,
  body: Type.Object(
    Type.AllOptional({
      start: Type.Enum(['earliest', 'latest'], { default: 'earliest', description: 'Where a new group starts.' }),
      ...GROUP_SETTINGS,
      ...IGNORED_GROUP_FIELDS,
    }),
  ),
  replies: { 200: Group, 201: Group },
  async handle(call) {
    const { client, params, body } = call;
    const { start = 'earliest', ...overrides } = body;
    const settings = { start, ...settingsFromJson(overrides) };
    const { queue, created } = await client.catalog.putGroup(
      params.queue,
      params.group,
      settings,
      await call.exchange.beginChange(),
    );
    return new Reply(await describe(client, queue, params.group), { status: created ? 201 : 200 });
  },
});

const getGroup = route({
  method: 'GET',
  url: URL,
  name: 'getGroup',
  summary: 'Show the settings and counts of a group',
  access: { right: 'any', on_queue: true },
  params: GroupParams,
  replies: { 200: Group },
  handle: async ({ client, params }) => describe(client, await client.catalog.getQueue(params.queue), params.group),
});

const deleteGroup = route({
  method: 'DELETE',
  url: URL,
  name: 'deleteGroup',
  summary: 'Delete a group with its leases and dead letters',
  access: ADMIN,
  params: GroupParams,
  replies: { 204: null },
  handle: async (call) =>
    call.client.catalog.deleteGroup(call.params.queue, call.params.group, await call.exchange.beginChange()),
});

function pauseRoute(action: 'pause' | 'resume', summary: string): Route {
  return route({
    method: 'POST',
    url: `${URL}/${action}`,
    name: `${action}Group`,
    summary,
    access: ADMIN,
    params: GroupParams,
    replies: { 200: Group },
    async handle(call) {
      const { queue, group } = call.params;
      const entry = await call.client.catalog.setPaused(
        queue,
        group,
        action === 'pause',
        await call.exchange.beginChange(),
      );
      return describe(call.client, entry, group);
    },
  });
}

const purgeGroup = route({
  method: 'POST',
  url: `${URL}/purge`,
  name: 'purgeGroup',
  summary: 'Discard the messages that a group has not settled, or those of one tenant or key',
  access: ADMIN,
  params: GroupParams,
  body: Type.Object(
    Type.AllOptional({
      tenant: shortText('Discards only the messages of this tenant.'),
      key: shortText(
        'Discards only the messages with this key. Without `tenant`, it selects among those that have none.',
      ),
    }),
  ),
  replies: { 200: CountedGroup },
  async handle(call) {
    const { client, body } = call;
    const { queue, group } = call.params;
    const options = await call.exchange.beginChange();
    // The entry is read first, because a failure after the purge would hide that the purge took place.
    const entry = await client.catalog.getQueue(queue);
    const is_filtered = (body.tenant ?? body.key) !== undefined;
    const count = await (is_filtered
      ? client.admin.purgeMatching(queue, group, body, options)
      : client.admin.purge(queue, group, options));
    return { count, ...(await describe(client, entry, group)) };
  },
});

const replayGroup = route({
  method: 'POST',
  url: `${URL}/replay`,
  name: 'replayGroup',
  summary: 'Deliver again the messages since a time',
  access: ADMIN,
  params: GroupParams,
  body: Type.Object({ since: instant('Messages that became ready at or after this time are replayed.') }),
  replies: { 200: CountedGroup },
  async handle(call) {
    const { client, body } = call;
    const { queue, group } = call.params;
    const options = await call.exchange.beginChange();
    const since_ms = parseInstant(body.since, 'since');
    const entry = await client.catalog.getQueue(queue);
    const count = await client.admin.replay(queue, group, since_ms, options);
    return { count, ...(await describe(client, entry, group)) };
  },
});

const Tenant = Type.Object(
  { name: Type.String(), ready: Count, in_flight: Count, delayed: Count },
  {
    title: 'Tenant',
    description: 'The messages of one tenant in one group. `delayed` counts those that wait for a retry.',
  },
);

const listTenants = route({
  method: 'GET',
  url: '/v1/queues/:queue/tenants',
  name: 'listTenants',
  summary: 'List the tenants that have messages in a group, largest backlog first',
  access: { right: 'monitor', on_queue: true },
  params: QueueParams,
  query: Type.Object({ group: Type.Optional(Name), ...PAGE_QUERY }),
  replies: { 200: Type.Object({ tenants: Type.Array(Tenant), next: Next }) },
  async handle({ client, params, query: { group = DEFAULT_GROUP, after, limit = 100 } }) {
    const [, ready, hash] = /^(\d{1,15})\.(\d{1,15})$/.exec(after ?? '') ?? [];
    if (after !== undefined && hash === undefined) throw invalidField('after', 'must be the `next` of a page');
    const page = { after: after === undefined ? undefined : { ready: Number(ready), hash: Number(hash) }, limit };
    const { tenants, has_more } = await client.admin.listTenants(params.queue, group, page);
    const last = has_more ? tenants.at(-1) : undefined;
    return {
      tenants: tenants.map(({ hash: _hash, ...json }) => json),
      next: last === undefined ? null : `${last.ready}.${last.hash}`,
    };
  },
});

/** The routes of this file. */
export const GROUP_ROUTES: readonly Route[] = [
  putGroup,
  getGroup,
  deleteGroup,
  pauseRoute('pause', 'Stop the deliveries to a group'),
  pauseRoute('resume', 'Resume the deliveries to a group'),
  purgeGroup,
  replayGroup,
  listTenants,
];

async function describe(client: QueueClient, queue: QueueEntry, name: string): Promise<Static<typeof Group>> {
  const group = queue.groups.find((each) => each.name === name);
  if (group === undefined) throw new ApiError('group_not_found', `queue "${queue.name}" has no group "${name}"`);
  return groupJson(queue, group, await readCounts(client, queue));
}

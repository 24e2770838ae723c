/** The routes that serve the sampler's counts and history. */
import { STUCK_SEND_MS } from '../../common/queue_api/waiting_sends.js';
import { BATCH_MESSAGES_MAX } from '../../protocol/queues/limits.js';
import { QueueParams } from '../api/fields.js';
import { type Route, route } from '../api/route.js';
import { Type } from '../api/schema.js';
import { addCounts, emptyQueue, noCounts } from './counts.js';
import { roundRate } from './history.js';
import type { Sampler, Snapshot } from './sampler.js';
import { QUEUE_STATS, type QueueSummaryJson, STATS } from './schemas.js';

const PAGE_SIZE = 100;
const SEARCH_LENGTH_MAX = 80;

/** What can stop the work of a queue. Each is a filter of the list, and has a count in the totals. */
const CONDITIONS = {
  unattended: ({ unattended_groups }) => unattended_groups.length > 0,
  paused: ({ paused_groups }) => paused_groups.length > 0,
  held: ({ held_groups, held_tenants }) => held_groups.length + held_tenants > 0,
  groupless: ({ needs_group }) => needs_group,
  stuck: ({ oldest_waiting_send_age_ms }) => oldest_waiting_send_age_ms >= STUCK_SEND_MS,
} satisfies Record<string, (queue: QueueSummaryJson) => boolean>;

const filter = (which: string) =>
  Type.Optional(Type.Boolean({ description: `Lists only the queues that have ${which}.` }));

const STATS_QUERY = Type.Object({
  search: Type.Optional(
    Type.String({
      maxLength: SEARCH_LENGTH_MAX,
      description: 'Lists the queues whose name contains this, in any case.',
    }),
  ),
  unattended: filter('a group with a backlog and no active worker'),
  paused: filter('a paused group'),
  held: filter('a group or a tenant on hold'),
  groupless: filter('messages and no group'),
  stuck: filter('a send that has waited for 5 seconds'),
  sort: Type.Optional(
    Type.Enum([
      'name',
      'ready',
      'in_flight',
      'delayed',
      'dead',
      'blocked_keys',
      'oldest_ready_age_ms',
      'sent_per_s',
      'acknowledged_per_s',
      'failed_per_s',
    ]),
  ),
  order: Type.Optional(Type.Enum(['asc', 'desc'])),
  offset: Type.Optional(Type.Integer({ minimum: 0, default: 0 })),
  limit: Type.Optional(Type.Integer({ minimum: 0, maximum: BATCH_MESSAGES_MAX, default: PAGE_SIZE })),
});

/** Builds the routes. */
export function statsRoutes(sampler: Sampler): Route[] {
  return [
    route({
      method: 'GET',
      url: '/v1/stats',
      name: 'getStats',
      summary: 'Show the rates and the backlog of the last hour, and the counts of each queue',
      access: { right: 'any', on_queue: false, lists: 'monitor' },
      query: STATS_QUERY,
      replies: { 200: STATS },
      async handle({ query, caller }) {
        const { search = '', sort = 'name', order = 'asc', offset = 0, limit = PAGE_SIZE } = query;
        const { complete, total, queues } = await sampler.snapshot();
        const sees_all = caller.may('monitor');
        const visible = sees_all ? queues : queues.filter(({ name }) => caller.may('monitor', name));
        const wanted = Object.entries(CONDITIONS).filter(([name]) => Reflect.get(query, name) === true);
        const listed = visible.filter((queue) => wanted.every(([, holds]) => holds(queue)));
        const matches = listed.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()));
        const sign = order === 'asc' ? 1 : -1;
        matches.sort((a, b) => sign * compare(a[sort], b[sort]) || compare(a.name, b.name));
        return {
          complete,
          totals: {
            queues: visible.length,
            unattended_queues: visible.filter(CONDITIONS.unattended).length,
            paused_queues: visible.filter(CONDITIONS.paused).length,
            held_queues: visible.filter(CONDITIONS.held).length,
            groupless_queues: visible.filter(CONDITIONS.groupless).length,
            stuck_queues: visible.filter(CONDITIONS.stuck).length,
            ...(sees_all ? total : sumOf(visible)),
          },
          history: sampler.history.read(sees_all ? undefined : visible.map(({ name }) => name)),
          matches: matches.length,
          queues: matches.slice(offset, offset + limit),
        };
      },
    }),
    route({
      method: 'GET',
      url: '/v1/queues/:queue/stats',
      name: 'getQueueStats',
      summary: "Show a queue's rates and backlog of the last hour",
      access: { right: 'monitor', on_queue: true },
      params: QueueParams,
      replies: { 200: QUEUE_STATS },
      async handle({ params, client }) {
        const { complete, queues } = await sampler.snapshot();
        const find = (name: string): QueueSummaryJson | undefined => queues.find((each) => each.name === name);
        // The catalog rejects an unknown name, and resolves the second name of a pub.
        const { name } = find(params.queue) ?? (await client.catalog.getQueue(params.queue));
        const queue = find(name) ?? { name, ...emptyQueue(), ...sumOf([]) };
        return { complete, queue, history: sampler.history.read([name]) };
      },
    }),
  ];
}

function compare(a: string | number, b: string | number): number {
  return a < b ? -1 : Number(a > b);
}

function sumOf(queues: readonly QueueSummaryJson[]): Snapshot['total'] {
  const counts = noCounts();
  for (const queue of queues) addCounts(counts, queue);
  const rate = (field: 'sent_per_s' | 'acknowledged_per_s' | 'failed_per_s'): number =>
    roundRate(queues.reduce((sum, queue) => sum + queue[field], 0));
  return {
    ...counts,
    sent_per_s: rate('sent_per_s'),
    acknowledged_per_s: rate('acknowledged_per_s'),
    failed_per_s: rate('failed_per_s'),
  };
}

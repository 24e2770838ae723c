/** `/healthz`, `/readyz` and `/metrics`, which answer in plain text, as on the admin port. */
import { Registry } from 'prom-client';
import type { Condition } from '../../ops/admin.js';
import { Reply, type Route, route } from '../api/route.js';
import { Type } from '../api/schema.js';
import { visibleMetrics } from '../auth/metrics_filter.js';

const TEXT_PAGE = { replies: { 200: Type.String(), 503: Type.String() }, reply_type: 'text/plain' };

/** The sources of the three pages. */
export interface ProbeSources {
  readonly health: () => Condition;
  readonly ready: () => Condition | Promise<Condition>;
  readonly metrics: () => Promise<string>;
}

/** Builds the routes. */
export function probeRoutes({ health, ready, metrics }: ProbeSources): Route[] {
  return [
    route({
      method: 'GET',
      url: '/healthz',
      name: 'getHealth',
      summary: 'Answer 200 unless the process should be restarted',
      access: 'public',
      ...TEXT_PAGE,
      handle: async () => conditionPage(health()),
    }),
    route({
      method: 'GET',
      url: '/readyz',
      name: 'getReadiness',
      summary: 'Answer 200 if this node can serve requests, and otherwise 503 with the reason',
      access: 'public',
      ...TEXT_PAGE,
      handle: async () => conditionPage(await ready()),
    }),
    route({
      method: 'GET',
      url: '/metrics',
      name: 'getMetrics',
      summary: 'Show the metrics in the text format of Prometheus',
      access: { right: 'any', on_queue: false, lists: 'monitor' },
      ...TEXT_PAGE,
      replies: { 200: Type.String() },
      async handle({ caller }) {
        const page = await metrics();
        return new Reply(visibleMetrics(page, caller), { media_type: Registry.PROMETHEUS_CONTENT_TYPE });
      },
    }),
  ];
}

function conditionPage({ ok, reason }: Condition): Reply {
  return new Reply(`${ok ? 'ok' : reason}\n`, { status: ok ? 200 : 503, media_type: 'text/plain; charset=utf-8' });
}

/** `/healthz`, `/readyz` and `/metrics`, which answer in plain text, as on the admin port. */
import { Registry } from 'prom-client';
import type { Condition } from '../../ops/admin.js';
import { ApiError } from '../api/problem.js';
import { Reply, type Route, route } from '../api/route.js';
import { Type } from '../api/schema.js';
import { visibleMetrics } from '../auth/metrics_filter.js';

/** A host that does not answer within this time has a blocked event loop. */
const PROBE_MS_MAX = 5_000;
const BLOCKED = `the server has not responded for ${PROBE_MS_MAX} ms`;
const TEXT_PAGE = { replies: { 200: Type.String(), 503: Type.String() }, reply_type: 'text/plain' };

/** The sources of the three pages. */
export interface ProbeSources {
  readonly health: () => Promise<Condition>;
  readonly ready: () => Promise<Condition>;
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
      handle: async () => conditionPage(await inTime(health())),
    }),
    route({
      method: 'GET',
      url: '/readyz',
      name: 'getReadiness',
      summary: 'Answer 200 if this node can serve requests, and otherwise 503 with the reason',
      access: 'public',
      ...TEXT_PAGE,
      handle: async () => conditionPage(await inTime(ready())),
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
        const page = await inTime(metrics());
        if (page === undefined) throw new ApiError('unavailable', BLOCKED);
        return new Reply(visibleMetrics(page, caller), { media_type: Registry.PROMETHEUS_CONTENT_TYPE });
      },
    }),
  ];
}

function conditionPage({ ok, reason }: Condition = { ok: false, reason: BLOCKED }): Reply {
  return new Reply(`${ok ? 'ok' : reason}\n`, { status: ok ? 200 : 503, media_type: 'text/plain; charset=utf-8' });
}

/** Resolves to undefined after `PROBE_MS_MAX`. */
function inTime<Value>(answer: Promise<Value>): Promise<Value | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve(undefined), PROBE_MS_MAX);
    answer.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** `/healthz`, `/readyz` and `/metrics`, which answer in plain text, as on the admin port. */
import { Registry } from 'prom-client';
import type { Condition } from '../../ops/admin.js';
import type { MetricsPage } from '../../ops/metrics_page.js';
import type { Exchange } from '../api/exchange.js';
import { Reply, type Route, route } from '../api/route.js';
import { Type } from '../api/schema.js';
import { visibleMetrics } from '../auth/metrics_filter.js';

const TEXT_PAGE = { replies: { 200: Type.String(), 503: Type.String() }, reply_type: 'text/plain' };
/** One more scrape ends the oldest, so clients that read nothing can neither fill the memory nor lock others out. */
export const SCRAPES_MAX = 128;

/** The sources of the three pages. */
export interface ProbeSources {
  readonly health: () => Condition;
  readonly ready: () => Condition | Promise<Condition>;
  readonly metrics: Pick<MetricsPage, 'parts'>;
}

/** Builds the routes. */
export function probeRoutes({ health, ready, metrics }: ProbeSources): Route[] {
  const scrapes = new Set<Exchange>();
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
      async handle({ caller, exchange }) {
        const [oldest] = scrapes.size >= SCRAPES_MAX ? scrapes : [];
        if (oldest !== undefined && scrapes.delete(oldest)) oldest.interrupt();
        scrapes.add(exchange);
        try {
          await exchange.replyInParts(Registry.PROMETHEUS_CONTENT_TYPE, metrics.parts(visibleMetrics(caller)));
        } catch (error) {
          // A scrape that was interrupted, or whose client has hung up, is no failure of the server.
          if (!exchange.signal.aborted) throw error;
        } finally {
          scrapes.delete(exchange);
        }
      },
    }),
  ];
}

function conditionPage({ ok, reason }: Condition): Reply {
  return new Reply(`${ok ? 'ok' : reason}\n`, { status: ok ? 200 : 503, media_type: 'text/plain; charset=utf-8' });
}

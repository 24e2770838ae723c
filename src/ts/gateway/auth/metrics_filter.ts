import type { MetricsFilter } from '../../ops/metrics_page.js';
import { pubIdOfName } from '../../protocol/queues/settings.js';
import type { Caller } from '../api/operation.js';

/** The metrics of named queues. Their first label is the name of a queue. */
const QUEUE_METRIC = /^phxqueue_(?:queue|group)_/;

/** Selects the metrics of the queues that a caller may monitor. Returns undefined if the caller may monitor all. */
export function visibleMetrics(caller: Caller): MetricsFilter | undefined {
  if (caller.may('monitor')) return undefined;
  return {
    hasMetric: (name) => QUEUE_METRIC.test(name),
    // The label of a pub is always pub-N, although the grants for its other name apply.
    hasSeries: ([queue = '']) => pubIdOfName(queue) === null && caller.may('monitor', queue),
  };
}

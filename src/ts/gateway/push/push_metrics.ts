import { Histogram, type Registry } from 'prom-client';
import { type Series, StreamedMetric } from '../../ops/streamed_metric.js';

type Outcome = 'acknowledged' | 'failed' | 'no_reply';

const BUCKETS_S = [0.005, 0.025, 0.1, 0.25, 1, 2.5, 10, 30];

/** The labels of a group. `queue` comes first, because the filter for callers with limited rights expects it there. */
export interface GroupLabels {
  readonly queue: string;
  readonly group: string;
}

/** What the metrics say about one group. */
interface GroupFigures extends GroupLabels {
  /** By outcome. */
  readonly requests: Map<string, number>;
  is_down: boolean;
}

/** The Prometheus metrics of the groups that one gateway pushes. No label or help text has a URL. */
export class PushMetrics {
  /** By `keyOf`. */
  readonly #groups = new Map<string, GroupFigures>();
  readonly #durations: Histogram;

  constructor(registry: Registry) {
    new StreamedMetric(registry, {
      type: 'counter',
      name: 'phxqueue_group_push_requests_total',
      help: 'Requests that this gateway has pushed since it began to serve the group, by outcome: acknowledged, failed or no_reply',
      labelNames: ['queue', 'group', 'outcome'],
      read: () =>
        this.#read(({ queue, group, requests }) =>
          Array.from(requests, ([outcome, value]) => ({ labels: [queue, group, outcome], value })),
        ),
    });
    new StreamedMetric(registry, {
      type: 'gauge',
      name: 'phxqueue_group_push_receiver_down',
      help: "1 while the group's receiver counts as down, and 0 otherwise; only the gateway that serves the group reports it",
      labelNames: ['queue', 'group'],
      read: () => this.#read(({ queue, group, is_down }) => [{ labels: [queue, group], value: Number(is_down) }]),
    });
    this.#durations = new Histogram({
      name: 'phxqueue_push_request_duration_seconds',
      help: 'Time from the start of a pushed request to its reply or failure',
      buckets: BUCKETS_S,
      registers: [registry],
    });
  }

  countRequest(labels: GroupLabels, outcome: Outcome, elapsed_ms: number): void {
    const { requests } = this.#figuresOf(labels);
    requests.set(outcome, (requests.get(outcome) ?? 0) + 1);
    this.#durations.observe(elapsed_ms / 1_000);
  }

  setDown(labels: GroupLabels, is_down: boolean): void {
    this.#figuresOf(labels).is_down = is_down;
  }

  /** Removes the series of a group that this gateway no longer serves. */
  remove(labels: GroupLabels): void {
    this.#groups.delete(keyOf(labels));
  }

  #figuresOf(labels: GroupLabels): GroupFigures {
    let figures = this.#groups.get(keyOf(labels));
    if (figures === undefined) {
      figures = { queue: labels.queue, group: labels.group, requests: new Map(), is_down: false };
      this.#groups.set(keyOf(labels), figures);
    }
    return figures;
  }

  /** It copies the list, because a group that is removed and added during a scrape must not appear twice. */
  *#read(seriesOf: (figures: GroupFigures) => Series[]): Iterable<Series[]> {
    for (const figures of [...this.#groups.values()]) yield seriesOf(figures);
  }
}

function keyOf({ queue, group }: GroupLabels): string {
  return `${queue} ${group}`;
}

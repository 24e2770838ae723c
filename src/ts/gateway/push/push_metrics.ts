import { Counter, Gauge, Histogram, type Registry } from 'prom-client';

const OUTCOMES = ['acknowledged', 'failed', 'no_reply'] as const;
const BUCKETS_S = [0.005, 0.025, 0.1, 0.25, 1, 2.5, 10, 30];

/** The labels of a group. `queue` comes first, because the filter for callers with limited rights expects it there. */
export interface GroupLabels {
  readonly queue: string;
  readonly group: string;
}

/** The Prometheus metrics of the groups that one gateway pushes. No label or help text has a URL. */
export class PushMetrics {
  readonly #requests: Counter<'queue' | 'group' | 'outcome'>;
  readonly #down: Gauge<'queue' | 'group'>;
  readonly #durations: Histogram;

  constructor(registry: Registry) {
    this.#requests = new Counter({
      name: 'phxqueue_group_push_requests_total',
      help: 'Requests that this gateway has pushed since it began to serve the group, by outcome: acknowledged, failed or no_reply',
      labelNames: ['queue', 'group', 'outcome'],
      registers: [registry],
    });
    this.#down = new Gauge({
      name: 'phxqueue_group_push_receiver_down',
      help: "1 while the group's receiver counts as down, and 0 otherwise; only the gateway that serves the group reports it",
      labelNames: ['queue', 'group'],
      registers: [registry],
    });
    this.#durations = new Histogram({
      name: 'phxqueue_push_request_duration_seconds',
      help: 'Time from the start of a pushed request to its reply or failure',
      buckets: BUCKETS_S,
      registers: [registry],
    });
  }

  countRequest({ queue, group }: GroupLabels, outcome: (typeof OUTCOMES)[number], elapsed_ms: number): void {
    this.#requests.inc({ queue, group, outcome });
    this.#durations.observe(elapsed_ms / 1_000);
  }

  setDown({ queue, group }: GroupLabels, is_down: boolean): void {
    this.#down.set({ queue, group }, Number(is_down));
  }

  /** Removes the series of a group that this gateway no longer serves. */
  remove({ queue, group }: GroupLabels): void {
    this.#down.remove({ queue, group });
    for (const outcome of OUTCOMES) this.#requests.remove({ queue, group, outcome });
  }
}

import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { retCodeName } from '../protocol/ret_code.js';
import type { Round } from './balance.js';

const LATENCY_BUCKETS_S = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.05, 0.1, 0.5, 1];

/** The values behind the gauges, read at scrape time. */
export interface SchedulerStats {
  readonly leads: boolean;
  readonly consumers: { readonly alive: number; readonly all: number };
}

/** A scheduler's metrics. Dashboards depend on the names, so they must not change. */
export class SchedulerMetrics {
  readonly #requests: Counter<'method' | 'result'>;
  readonly #latency: Histogram<'method'>;
  readonly #elections: Counter;
  readonly #rounds: Counter;
  readonly #deaths: Counter;
  readonly #reweighed: Counter;

  constructor(registry: Registry, stats: () => SchedulerStats) {
    const registers = [registry];
    const counter = (name: string, help: string): Counter =>
      new Counter({ name: `phxqueue_scheduler_${name}`, help, registers });
    this.#requests = new Counter({
      name: 'phxqueue_scheduler_requests_total',
      help: 'Requests answered, by method and result',
      labelNames: ['method', 'result'],
      registers,
    });
    this.#latency = new Histogram({
      name: 'phxqueue_scheduler_request_seconds',
      help: 'Time from receiving a complete request to its response',
      labelNames: ['method'],
      buckets: LATENCY_BUCKETS_S,
      registers,
    });
    this.#elections = counter('elections_total', 'Times that this scheduler became leader');
    this.#rounds = counter('rounds_total', "Times that the scheduler recomputed the weights of a topic's consumers");
    this.#deaths = counter(
      'consumer_deaths_total',
      'Times that a consumer was declared dead because it had stopped reporting its load',
    );
    this.#reweighed = counter(
      'reweighed_total',
      'Times that the weight of a live consumer, and so its share of the queues, was changed',
    );
    const gauge = (name: string, help: string, read: (now: SchedulerStats) => number): void => {
      new Gauge({
        name: `phxqueue_scheduler_${name}`,
        help,
        registers,
        collect() {
          this.set(read(stats()));
        },
      });
    };
    gauge('leads', '1 while this scheduler leads', ({ leads }) => Number(leads));
    gauge('consumers', 'Configured consumers of all topics', ({ consumers }) => consumers.all);
    gauge('consumers_alive', 'Live consumers; meaningful only on the leader', ({ consumers }) => consumers.alive);
  }

  answered(method: string, result: number, elapsed_ms: number): void {
    this.#requests.labels(method, retCodeName(result)).inc();
    this.#latency.labels(method).observe(elapsed_ms / 1_000);
  }

  elected(): void {
    this.#elections.inc();
  }

  round({ died, reweighed }: Round): void {
    this.#rounds.inc();
    this.#deaths.inc(died.length);
    this.#reweighed.inc(reweighed);
  }
}

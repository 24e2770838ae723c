import { Counter, Gauge, type Registry } from 'prom-client';
import { configMetrics } from '../../ops/config_metrics.js';
import { queueKey } from '../assigned_queue.js';
import type { Consumer } from '../consumer.js';
import { STALLS, stalledQueues } from '../fetch/queue_watch.js';
import type { Counts } from '../stats.js';

const COUNTERS: Readonly<Record<keyof Counts, { readonly name: string; readonly help: string }>> = {
  handled: { name: 'phxqueue_consumer_items_handled_total', help: 'Calls of handlers that have ended.' },
  errors: { name: 'phxqueue_consumer_handler_errors_total', help: 'Calls of handlers that failed.' },
  retries: { name: 'phxqueue_consumer_retries_total', help: 'Items enqueued again after a failure.' },
  dead_letters: { name: 'phxqueue_consumer_dead_letters_total', help: 'Items that went to the dead letters.' },
};

/** Puts a consumer's figures into a registry; they are read when the registry is. */
export function consumerMetrics(consumer: Consumer, registry: Registry): void {
  const { config_state } = consumer;
  if (config_state !== null) configMetrics(registry, () => consumer.config_state ?? config_state);
  const registers = [registry];
  const totals = (): Counts => consumer.figures.counts;
  addCounter('handled', totals, registers);
  addCounter('errors', totals, registers);
  addCounter('retries', totals, registers);
  addCounter('dead_letters', totals, registers);
  new Gauge({
    name: 'phxqueue_consumer_queue_lag_seconds',
    help: 'Age of the newest item when it was fetched; 0 when the queue was found empty.',
    labelNames: ['consumer_group', 'store', 'queue'],
    registers,
    collect() {
      this.reset();
      const served = new Set(consumer.queues.map(queueKey));
      for (const lag of consumer.figures.lags) {
        if (!served.has(queueKey(lag))) continue;
        const { consumer_group_id, store_id, queue_id, lag_ms } = lag;
        this.set({ consumer_group: consumer_group_id, store: store_id, queue: queue_id }, lag_ms / 1000);
      }
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_queues',
    help: 'Queues that are assigned to this consumer.',
    registers,
    collect() {
      this.set(consumer.queues.length);
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_stalled_queues',
    help: 'Queues that fetch nothing: unserved (a server fails), standby (another process serves) or blocked (by a slow item).',
    labelNames: ['reason'],
    registers,
    collect() {
      const { progress } = consumer;
      for (const reason of STALLS) this.set({ reason }, stalledQueues(progress, reason).length);
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_in_flight_items',
    help: 'Items that were fetched and are not done with.',
    registers,
    collect() {
      this.set(consumer.progress.reduce((sum, { in_flight }) => sum + in_flight, 0));
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_workers',
    help: 'Worker processes that run.',
    registers,
    collect() {
      this.set(consumer.worker_pids.length);
    },
  });
}

function addCounter(what: keyof Counts, totals: () => Counts, registers: Registry[]): void {
  new Counter({
    ...COUNTERS[what],
    registers,
    collect() {
      this.reset();
      this.inc(totals()[what]);
    },
  });
}

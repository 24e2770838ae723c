import { Counter, Gauge, type Registry } from 'prom-client';
import { configMetrics } from '../../ops/config_metrics.js';
import { queueKey } from '../assigned_queue.js';
import type { Consumer } from '../consumer.js';
import { STALLS, stalledQueues } from '../fetch/queue_watch.js';
import type { Counts } from '../stats.js';

const COUNTERS: Readonly<Record<keyof Counts, { readonly name: string; readonly help: string }>> = {
  handled: { name: 'phxqueue_consumer_items_handled_total', help: 'Items whose handler call has ended.' },
  errors: { name: 'phxqueue_consumer_handler_errors_total', help: 'Items whose handler call failed.' },
  retries: { name: 'phxqueue_consumer_retries_total', help: 'Failed items enqueued in a retry queue.' },
  dead_letters: { name: 'phxqueue_consumer_dead_letters_total', help: 'Items stored as dead letters.' },
};

/** Registers a consumer's metrics. Their values are read from the consumer on each scrape. */
export function consumerMetrics(consumer: Consumer, registry: Registry): void {
  const { config_state } = consumer;
  if (config_state !== null) configMetrics(registry, () => consumer.config_state ?? config_state);
  const registers = [registry];
  const totals = (): Counts => consumer.stats.counts;
  addCounter('handled', totals, registers);
  addCounter('errors', totals, registers);
  addCounter('retries', totals, registers);
  addCounter('dead_letters', totals, registers);
  new Gauge({
    name: 'phxqueue_consumer_queue_lag_seconds',
    help: 'Age of the most recently fetched item of a queue at the time of its fetch; 0 if the queue was empty.',
    labelNames: ['consumer_group', 'store', 'queue'],
    registers,
    collect() {
      this.reset();
      const served = new Set(consumer.queues.map(queueKey));
      for (const lag of consumer.stats.lags) {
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
    help:
      'Assigned queues from which the consumer fetches nothing, by reason: unserved (requests to the store or ' +
      'lock servers fail), standby (another process serves the queue) or blocked (an unfinished item holds up ' +
      'the queue).',
    labelNames: ['reason'],
    registers,
    collect() {
      const { progress } = consumer;
      for (const reason of STALLS) this.set({ reason }, stalledQueues(progress, reason).length);
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_in_flight_items',
    help: 'Fetched items that cannot be acknowledged yet, because they or earlier items are unfinished.',
    registers,
    collect() {
      this.set(consumer.progress.reduce((sum, { in_flight }) => sum + in_flight, 0));
    },
  });
  new Gauge({
    name: 'phxqueue_consumer_workers',
    help: 'Running worker processes.',
    registers,
    collect() {
      this.set(consumer.worker_pids.length);
    },
  });
}

function addCounter(counter: keyof Counts, totals: () => Counts, registers: Registry[]): void {
  new Counter({
    ...COUNTERS[counter],
    registers,
    collect() {
      this.reset();
      this.inc(totals()[counter]);
    },
  });
}

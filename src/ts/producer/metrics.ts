/**
 * Prometheus metrics derived from the producer's events. They are exported from `phxqueue/metrics`, so that the main
 * entry point does not load prom-client.
 */
import { Counter, Histogram, type Registry } from 'prom-client';
import { retCodeName } from '../protocol/ret_code.js';
import { producer_events } from './events.js';

const LATENCY_BUCKETS_S = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10];

/** Registers the metrics of all producers in this process. Returns a function that stops updating them. */
export function producerMetrics(registry: Registry): () => void {
  const registers = [registry];
  const items = new Counter({
    name: 'phxqueue_producer_items_total',
    help: 'Items of finished enqueue calls, by result: enqueued, failed, or refused before sending',
    labelNames: ['result'],
    registers,
  });
  const enqueue_seconds = new Histogram({
    name: 'phxqueue_producer_enqueue_seconds',
    help: 'Duration of enqueue and enqueueAll calls, including waits and retries',
    buckets: LATENCY_BUCKETS_S,
    registers,
  });
  const adds = new Counter({
    name: 'phxqueue_producer_adds_total',
    help: 'Adds sent to stores, by result; an Add that is redirected to the master counts once',
    labelNames: ['result'],
    registers,
  });
  const add_seconds = new Histogram({
    name: 'phxqueue_producer_add_seconds',
    help: 'Duration of Adds, including redirects',
    buckets: LATENCY_BUCKETS_S,
    registers,
  });
  const retried = new Counter({
    name: 'phxqueue_producer_retried_items_total',
    help: 'Items that were resent after a failed Add',
    registers,
  });
  const recordAdd = (result: number, elapsed_ms: number): void => {
    adds.labels(retCodeName(result)).inc();
    add_seconds.observe(elapsed_ms / 1_000);
  };
  const subscriptions = [
    producer_events.enqueue_end.subscribe(({ items: all, failed, elapsed_ms }) => {
      items.labels('enqueued').inc(all - failed);
      items.labels('failed').inc(failed);
      enqueue_seconds.observe(elapsed_ms / 1_000);
    }),
    producer_events.refuse.subscribe((refused) => items.labels('refused').inc(refused.items)),
    producer_events.add_succ.subscribe(({ elapsed_ms }) => recordAdd(0, elapsed_ms)),
    producer_events.add_fail.subscribe(({ ret, elapsed_ms }) => recordAdd(ret, elapsed_ms)),
    producer_events.retry.subscribe((retry) => retried.inc(retry.items)),
  ];
  return () => {
    for (const unsubscribe of subscriptions) unsubscribe();
  };
}

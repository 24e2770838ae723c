/**
 * A producer's figures for Prometheus, from its events. Not part of what applications load with the producer: who wants them
 * imports `phxqueue/metrics`.
 */
import { Counter, Histogram, type Registry } from 'prom-client';
import { retCodeName } from '../protocol/ret_code.js';
import { producer_events } from './events.js';

const LATENCY_BUCKETS_S = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10];

/** Puts the figures of all producers of this process into a registry. Returns what ends that. */
export function producerMetrics(registry: Registry): () => void {
  const registers = [registry];
  const items = new Counter({
    name: 'phxqueue_producer_items_total',
    help: 'Items of calls that ended: enqueued, failed, or refused before anything was sent',
    labelNames: ['result'],
    registers,
  });
  const enqueue_seconds = new Histogram({
    name: 'phxqueue_producer_enqueue_seconds',
    help: 'Length of calls of enqueue and enqueueAll, waits and retries included',
    buckets: LATENCY_BUCKETS_S,
    registers,
  });
  const adds = new Counter({
    name: 'phxqueue_producer_adds_total',
    help: 'Adds at stores, redirections included, by result',
    labelNames: ['result'],
    registers,
  });
  const add_seconds = new Histogram({
    name: 'phxqueue_producer_add_seconds',
    help: 'Length of Adds, redirections included',
    buckets: LATENCY_BUCKETS_S,
    registers,
  });
  const retried = new Counter({
    name: 'phxqueue_producer_retried_items_total',
    help: 'Items that were sent again',
    registers,
  });
  const added = (result: number, elapsed_ms: number): void => {
    adds.labels(retCodeName(result)).inc();
    add_seconds.observe(elapsed_ms / 1_000);
  };
  const ends = [
    producer_events.enqueue_end.subscribe(({ items: all, failed, elapsed_ms }) => {
      items.labels('enqueued').inc(all - failed);
      items.labels('failed').inc(failed);
      enqueue_seconds.observe(elapsed_ms / 1_000);
    }),
    producer_events.refuse.subscribe((refused) => items.labels('refused').inc(refused.items)),
    producer_events.add_succ.subscribe(({ elapsed_ms }) => added(0, elapsed_ms)),
    producer_events.add_fail.subscribe(({ ret, elapsed_ms }) => added(ret, elapsed_ms)),
    producer_events.retry.subscribe((again) => retried.inc(again.items)),
  ];
  return () => {
    for (const end of ends) end();
  };
}

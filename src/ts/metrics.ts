/** The entry point `phxqueue/metrics`: Prometheus metrics for applications that use prom-client. */

export { configMetrics } from './ops/config_metrics.js';
export { outboxMetrics } from './postgres/outbox/metrics.js';
export { producerMetrics } from './producer/metrics.js';

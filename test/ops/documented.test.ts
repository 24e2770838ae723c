import { readFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { Consumer } from '../../src/ts/consumer/consumer.js';
import { consumerMetrics } from '../../src/ts/consumer/server/metrics.js';
import { configMetrics } from '../../src/ts/ops/config_metrics.js';
import { producerMetrics } from '../../src/ts/producer/metrics.js';
import { SchedulerMetrics } from '../../src/ts/scheduler/metrics.js';
import { StoreCluster } from '../store/store_fixture.js';
import { CONSUMER_PORT, deploy } from '../support/deployment.js';

/** Each has a bounded number of values: what is configured, names in the code, return codes. */
const BOUNDED_LABELS = [
  'replica',
  'kind',
  'consumer_group',
  'group',
  'method',
  'queue',
  'reason',
  'result',
  'site',
  'source',
  'store',
];

interface Metric {
  readonly name: string;
  readonly labels: readonly string[];
}

/** The metrics that a part of docs/operations.md lists. */
function documented(part: string): Metric[] {
  const page = readFileSync('docs/operations.md', 'utf8');
  const section = page.split(/^## /m).find((text) => text.startsWith('Metrics\n')) ?? '';
  const rows = section.split(/^### /m).find((text) => text.startsWith(`${part}\n`)) ?? '';
  return [...rows.matchAll(/^\| `(phxqueue_\w+)` \|([^|]*)\|/gm)].map(([, name = '', labels = '']) => ({
    name,
    labels: [...labels.matchAll(/`(\w+)`/g)].map(([, label = '']) => label),
  }));
}

/** The metrics of a registry that are ours. */
async function registered(registry: Registry): Promise<Metric[]> {
  const all = await registry.getMetricsAsJSON();
  return all.flatMap(({ name }) => {
    const metric: unknown = registry.getSingleMetric(name);
    const labels = typeof metric === 'object' && metric !== null && 'labelNames' in metric ? metric.labelNames : [];
    if (!name.startsWith('phxqueue_') || !Array.isArray(labels)) return [];
    return [{ name, labels: labels.map(String) }];
  });
}

async function compare(t: ExecutionContext, part: string, registry: Registry): Promise<void> {
  const line = ({ name, labels }: Metric): string => `${name} ${[...labels].sort().join(' ')}`;
  const served = await registered(registry);
  t.true(served.length > 3, 'there are metrics');
  t.deepEqual(documented(part).map(line).sort(), served.map(line).sort());
  for (const { name, labels } of served) {
    for (const label of labels) t.true(BOUNDED_LABELS.includes(label), `${label} of ${name} is bounded`);
    t.regex(await registry.getSingleMetricAsString(name), new RegExp(`^# HELP ${name} \\S`), 'it is explained');
  }
}

test('the metrics of a store are those that are documented', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  const registry = new Registry();
  await cluster.startOne(0, { registry });
  await compare(t, 'Store', registry);
  const page = await fetch(`http://127.0.0.1:${cluster.store(0).admin_port}/metrics`);
  const text = await page.text();
  for (const { name } of documented('Store')) t.true(text.includes(`# TYPE ${name} `), `/metrics serves ${name}`);
});

test('the metrics of a consumer are those that are documented', async (t) => {
  const { global_config_path } = await deploy(t);
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: { 1: async () => 'OK' },
    log: () => undefined,
  });
  t.teardown(() => consumer.stop());
  const registry = new Registry();
  consumerMetrics(consumer, registry);
  await compare(t, 'Consumer', registry);
});

test('the metrics of a scheduler are those that are documented', async (t) => {
  const registry = new Registry();
  const figures = { loaded_at_ms: 0, reloads: 0, reload_failures: 0 };
  new SchedulerMetrics(registry, () => ({ leads: false, consumers: { alive: 0, all: 0 } }));
  configMetrics(registry, () => figures);
  await compare(t, 'Scheduler', registry);
});

test('the metrics of a producer are those that are documented', async (t) => {
  const registry = new Registry();
  t.teardown(producerMetrics(registry));
  await compare(t, 'Producer', registry);
});

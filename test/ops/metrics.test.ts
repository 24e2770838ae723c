import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { Gauge, Registry } from 'prom-client';
import { mirrorAsCounter, processMetrics } from '../../src/ts/ops/metrics.js';
import { until } from '../support/waiting.js';

/** Scrapes the registry, and returns a function that reads a statistic of the event loop's lag in seconds. */
async function scrape(registry: Registry): Promise<(statistic: string) => number> {
  const page = await registry.metrics();
  return (statistic) => Number(new RegExp(`^nodejs_eventloop_lag_${statistic}_seconds (.*)$`, 'm').exec(page)?.[1]);
}

test.serial('the lag of the event loop is 0 before the first sample, and excludes the sampling interval', async (t) => {
  const registry = processMetrics();
  const first = await scrape(registry);
  t.deepEqual(['min', 'mean', 'max'].map(first), [0, 0, 0]);
  await until('a sample shows an idle event loop', async () => {
    await delay(350);
    const lag = await scrape(registry);
    return lag('max') > 0 && lag('min') < 0.05;
  });
});

test.serial('a blocked event loop shows as lag', async (t) => {
  const registry = processMetrics();
  await delay(150);
  await delay(150);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
  await delay(150);
  t.true((await scrape(registry))('max') >= 0.39);
});

test('a gauge is mirrored as a counter with the same labels and the current values', async (t) => {
  const registry = new Registry();
  const gauge = new Gauge({ name: 'sent', help: 'Bytes sent', labelNames: ['site'], registers: [registry] });
  mirrorAsCounter(registry, 'sent');
  for (const value of [3, 7]) {
    gauge.set({ site: 'a' }, value);
    t.is(
      await registry.getSingleMetricAsString('sent_total'),
      `# HELP sent_total Bytes sent\n# TYPE sent_total counter\nsent_total{site="a"} ${value}`,
    );
  }
});

import test from 'ava';
import { Gauge, Registry } from 'prom-client';
import { MetricsPage } from '../../src/ts/ops/metrics_page.js';

/** Longer than one time slice of the rendering. */
const SLOW_MS = 4;

/** Creates a registry of slow gauges. Collecting a gauge calls `onCollect`. */
function slowRegistry(gauges: number, onCollect: () => void): Registry {
  const registry = new Registry();
  for (let index = 0; index < gauges; index += 1) {
    const gauge: Gauge = new Gauge({
      name: `metric_${index}`,
      help: 'Slow.',
      registers: [registry],
      collect: () => {
        onCollect();
        gauge.inc();
        const until_ms = performance.now() + SLOW_MS;
        while (performance.now() < until_ms);
      },
    });
  }
  return registry;
}

test('renders the same text as the registry', async (t) => {
  const registry = slowRegistry(3, () => undefined);
  const page = await new MetricsPage(registry).text();
  registry.resetMetrics();
  t.is(page, await registry.metrics());
});

test('yields to the event loop while rendering', async (t) => {
  let turn = 0;
  const turns = new Set<number>();
  let next: NodeJS.Immediate;
  const run = (): void => {
    turn += 1;
    next = setImmediate(run);
  };
  run();
  t.teardown(() => clearImmediate(next));
  await new MetricsPage(slowRegistry(5, () => turns.add(turn))).text();
  t.is(turns.size, 5);
});

test('concurrent scrapes share a page that is no older than their request', async (t) => {
  let collected = 0;
  const page = new MetricsPage(
    slowRegistry(1, () => {
      collected += 1;
    }),
  );
  const first = page.text();
  await Promise.resolve();
  const others = await Promise.all(Array.from({ length: 50 }, () => page.text()));
  t.regex(await first, /^metric_0 1$/m);
  for (const text of others) t.regex(text, /^metric_0 2$/m);
  t.is(collected, 2);
});

test('a failing metric fails the current page but not the next one', async (t) => {
  let fails = true;
  const registry = slowRegistry(1, () => {
    if (fails) throw new Error('collection failed');
  });
  const page = new MetricsPage(registry);
  await t.throwsAsync(page.text(), { message: 'collection failed' });
  fails = false;
  t.regex(await page.text(), /^metric_0 1$/m);
});

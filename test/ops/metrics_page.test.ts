import { text as readText } from 'node:stream/consumers';
import test, { type ExecutionContext } from 'ava';
import { Gauge, Registry } from 'prom-client';
import { MetricsPage } from '../../src/ts/ops/metrics_page.js';
import { StreamedMetric } from '../../src/ts/ops/streamed_metric.js';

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

const textOf = (page: MetricsPage): Promise<string> => readText(page.parts());

/** Returns a function that tells how many turns of the event loop have passed. */
function countTurns(t: ExecutionContext): () => number {
  let turn = 0;
  let next: NodeJS.Immediate;
  const run = (): void => {
    turn += 1;
    next = setImmediate(run);
  };
  run();
  t.teardown(() => clearImmediate(next));
  return () => turn;
}

/** Creates a page with one series for each of some queues. Reading a series calls `onRead`. */
function streamedPage(queues: number, onRead: () => void): MetricsPage {
  const registry = new Registry();
  function* read() {
    for (let at = 0; at < queues; at += 1) {
      onRead();
      yield [{ labels: [`queue-${at}`], value: at }];
    }
  }
  new StreamedMetric(registry, { type: 'gauge', name: 'ready', help: 'Ready.', labelNames: ['queue'], read });
  return new MetricsPage(registry);
}

test('renders the same text as the registry', async (t) => {
  const registry = slowRegistry(3, () => undefined);
  const page = await textOf(new MetricsPage(registry));
  registry.resetMetrics();
  t.is(page, await registry.metrics());
});

test('yields to the event loop while rendering', async (t) => {
  const [turn, turns] = [countTurns(t), new Set<number>()];
  await textOf(new MetricsPage(slowRegistry(5, () => turns.add(turn()))));
  t.is(turns.size, 5);
});

test('concurrent scrapes share a page that is no older than their request', async (t) => {
  let collected = 0;
  const page = new MetricsPage(
    slowRegistry(1, () => {
      collected += 1;
    }),
  );
  const first = page.parts().next();
  await Promise.resolve();
  const others = await Promise.all(Array.from({ length: 50 }, () => textOf(page)));
  t.regex(String((await first).value), /^metric_0 1$/m);
  for (const text of others) t.regex(text, /^metric_0 2$/m);
  t.is(collected, 2);
});

test('a failing metric fails the current page but not the next one', async (t) => {
  let fails = true;
  const registry = slowRegistry(1, () => {
    if (fails) throw new Error('collection failed');
  });
  const page = new MetricsPage(registry);
  await t.throwsAsync(textOf(page), { message: 'collection failed' });
  fails = false;
  t.regex(await textOf(page), /^metric_0 1$/m);
});

test('streamed metrics have the text that the registry gives them, with its default labels', async (t) => {
  const registry = slowRegistry(1, () => undefined);
  registry.setDefaultLabels({ store_id: 2 });
  const common = { help: 'Help.', labelNames: ['queue', 'group'] };
  const labels = ['jobs', 'default'];
  new StreamedMetric(registry, { type: 'counter', name: 'a_total', read: () => [[{ labels, value: 3 }]], ...common });
  const read = () => [[{ labels, value: { counts: [1, 0, 2], sum: 7.5 } }]];
  new StreamedMetric(registry, { type: 'histogram', name: 'b_seconds', buckets: [0.5, 2], read, ...common });
  const page = await textOf(new MetricsPage(registry));
  registry.resetMetrics();
  t.is(page, await registry.metrics());
  t.regex(page, /^b_seconds_bucket\{queue="jobs",group="default",le="\+Inf",store_id="2"\} 3$/m);
});

test('a scrape reads no further series while its client reads no further part', async (t) => {
  let count = 0;
  const parts = streamedPage(100_000, () => {
    count += 1;
  }).parts();
  await parts.next();
  await parts.next();
  t.true(count > 0 && count < 5_000, `${count} series were read`);
});

test('a scrape yields to the event loop even while it has nothing to write', async (t) => {
  const [turn, turns] = [countTurns(t), new Set<number>()];
  const page = streamedPage(5, () => {
    turns.add(turn());
    const until_ms = performance.now() + SLOW_MS;
    while (performance.now() < until_ms);
  });
  await readText(page.parts({ hasMetric: () => true, hasSeries: () => false }));
  t.true(turns.size > 1);
});

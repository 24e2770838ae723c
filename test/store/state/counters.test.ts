import test from 'ava';
import { Registry } from 'prom-client';
import { StoreCluster } from '../store_fixture.js';

test('every cumulative gauge of a store is also exported as a counter', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  const registry = new Registry();
  await cluster.startOne(0, { registry });
  const page = await registry.metrics();
  const counting = [...page.matchAll(/^# HELP (\w+) .*since the start.*\n# TYPE \1 gauge$/gm)];
  t.true(counting.length >= 12);
  for (const [, name] of counting) t.true(page.includes(`# TYPE ${name}_total counter\n`), name);
  t.regex(page, /^phxqueue_log_appended_records_total [1-9]/m);
});

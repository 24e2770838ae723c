import test from 'ava';
import { Histogram, Registry } from 'prom-client';
import { Observations } from '../../src/ts/ops/observations.js';

test('a scrape includes all observed values, even more than the buffer holds', async (t) => {
  const registry = new Registry();
  const histogram: Histogram = new Histogram({
    name: 'seconds',
    help: 'Time',
    buckets: [1, 10],
    registers: [registry],
    collect: () => observations.flush(),
  });
  const observations = new Observations(histogram);
  for (let i = 0; i < 5_000; i += 1) observations.observe(i < 4_000 ? 1 : 5);
  for (const again of [false, true]) {
    const page = await registry.metrics();
    t.true(page.includes('seconds_bucket{le="1"} 4000'), again ? 'a second scrape counts no value twice' : page);
    t.true(page.includes('seconds_bucket{le="10"} 5000'));
    t.true(page.includes('seconds_sum 9000'));
  }
});

/** Simulates load balancing with 100 consumers and 2,000 queues. */
import test from 'ava';
import { IS_SOAK } from '../support/tiers.js';
import { SimulatedConsumers } from './simulated_consumers.js';

const STRENGTHS = [0.5, 0.75, 1, 1.25, 1.5];
const uneven = { consumers: 100, queues: 2_000, strengths: STRENGTHS, noise: 4 };

for (const seed of IS_SOAK ? [1, 2, 3] : [1]) {
  test(`balances uneven machines within a minute, then stays stable (seed ${seed})`, (t) => {
    const cluster = new SimulatedConsumers({
      ...uneven,
      seed,
      mean_load: 50,
      settings: { scheduler_max_mean_load_percent: 130 },
    });
    t.true(cluster.loads.filter((load) => load > 80).length >= 10, 'the initial load is uneven');
    cluster.run(60);
    const { loads } = cluster;
    t.log(`max ${loads[0]?.toFixed(0)} %, ${loads.filter((load) => load > 80).length} of 100 above 80 %`);
    t.true(loads.filter((load) => load > 80).length <= 1);
    const changes_before = cluster.changes.length;
    cluster.run(1_140);
    t.log(`changes: ${cluster.changes.map(({ at_s, reweighed }) => `${reweighed} at ${at_s} s`).join(', ')}`);
    t.true(cluster.changes.length - changes_before <= 1, 'no oscillation');
    t.is(cluster.unserved, 0);
  });
}

test('stops changing weights when the queues are too coarse to balance', (t) => {
  const cluster = new SimulatedConsumers({
    ...uneven,
    seed: 1,
    mean_load: 70,
    settings: { scheduler_max_mean_load_percent: 110 },
  });
  cluster.run(1_200);
  t.log(`changes: ${cluster.changes.map(({ at_s, reweighed }) => `${reweighed} at ${at_s} s`).join(', ')}`);
  t.true(cluster.changes.length >= 1 && cluster.changes.length <= 6);
});

test('a machine that gains background load sheds queues', (t) => {
  const cluster = new SimulatedConsumers({ ...uneven, seed: 4, strengths: [1], mean_load: 40 });
  cluster.run(60);
  const [busy] = cluster.consumers;
  t.truthy(busy);
  if (busy === undefined) return;
  busy.background = 60;
  cluster.run(1);
  t.true(busy.load > 80);
  const before = busy.load;
  cluster.run(60);
  t.log(`from ${before.toFixed(0)} % to ${busy.load.toFixed(0)} % after a minute`);
  t.true(busy.load < before);
  t.is(cluster.unserved, 0);
});

test('the queues of a dead consumer are served by others in less than 30 s, at default settings', (t) => {
  const cluster = new SimulatedConsumers({ ...uneven, seed: 5, mean_load: 40 });
  cluster.run(60);
  const [dying] = cluster.consumers;
  t.truthy(dying);
  if (dying === undefined) return;
  dying.running = false;
  t.true(cluster.unserved > 0);
  const died_ms = cluster.now_ms;
  while (cluster.unserved > 0 && cluster.now_ms < died_ms + 60_000) cluster.run(0.5);
  t.log(`served after ${(cluster.now_ms - died_ms) / 1_000} s`);
  t.true(cluster.now_ms - died_ms < 30_000);
  t.deepEqual(
    cluster.deaths.map(({ port }) => port),
    [dying.addr.port],
  );
  // The timeout counts from the consumer's last report.
  t.true((cluster.deaths[0]?.at_ms ?? Number.POSITIVE_INFINITY) - died_ms <= 22_000);
});

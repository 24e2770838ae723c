/** Events in which senders offer more than the cluster can take. */
import type { LoadPoint } from '../../report/chart.js';
import { SMALL } from '../day.js';
import type { Flow } from '../flow.js';
import { observe, type SteadyLoad, secondsIn, strike } from '../steady_load.js';
import { type Count, rateOf, windowsOf } from '../timeline.js';
import { noFailedSend, target, type Verdict, WINDOW_S } from '../verdict.js';

const RISING_FACTORS = [0.5, 0.8, 1, 1.5, 2, 3, 5];

async function atLoad({ first, capacity_per_s }: SteadyLoad, factor: number, act: () => Promise<void>): Promise<void> {
  const steady_per_s = first.rate_per_s;
  first.rate_per_s = factor * capacity_per_s;
  await act();
  first.rate_per_s = steady_per_s;
}

/** Offers a multiple of the capacity for two minutes. */
export async function overload(load: SteadyLoad, factor: number): Promise<Verdict> {
  const { day, first, second, capacity_per_s } = load;
  const impact = await strike(load, () => atLoad(load, factor, () => day.pass(120)));
  const lowest = (flow: Flow, name: Count): number =>
    Math.min(...windowsOf(secondsIn(flow, impact), WINDOW_S).map((window) => rateOf(window, name)));
  return {
    impact,
    details: {
      handled_per_s: rateOf(secondsIn(first, impact), 'handled'),
      second_queue_slowest_ms: Math.max(
        0,
        ...second.timeline.seconds
          .slice(impact.from_s)
          .map(({ p99_ms }) => p99_ms)
          .filter(Number.isFinite),
      ),
    },
    targets: () => [
      target('offered share of the planned load', impact.offered_per_s / (factor * capacity_per_s), '>=', 0.95),
      target('lowest confirmed share of the capacity', lowest(first, 'confirmed') / capacity_per_s, '>=', 0.8),
      target('percent of failures with an unknown outcome', (100 * first.unknown) / Math.max(1, first.failed), '<', 1),
      target('lowest rate of the workers', lowest(first, 'handled'), '>', 0),
      target("lowest rate of the second queue's workers", lowest(second, 'handled'), '>', 0),
      target('failed sends to the second queue', second.failed, '=', 0),
      target('seconds until sends succeed again', Math.max(0, first.last_failed_s - impact.to_s), '<=', 5),
    ],
  };
}

/** Raises the load in steps, for the chart. */
export async function risingLoad(load: SteadyLoad): Promise<Verdict> {
  const { day, first, capacity_per_s } = load;
  const points: LoadPoint[] = [];
  const measure = async (): Promise<void> => {
    // An overload does its harm only once sends have waited for their whole time limit.
    await day.pass(30);
    points.push(await observe(day, first, () => day.pass(30)));
  };
  const impact = await strike(load, async () => {
    for (const factor of RISING_FACTORS) await atLoad(load, factor, measure);
  });
  const lowest = Math.min(...points.slice(RISING_FACTORS.indexOf(1) + 1).map(({ confirmed_per_s }) => confirmed_per_s));
  return {
    impact,
    points,
    targets: () => [target('lowest confirmed share of the capacity', lowest / capacity_per_s, '>=', 0.8)],
  };
}

/** Starts 200,000 sends in one turn of the event loop. */
export async function burst(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  day.cluster.liftWriteLimit();
  const flow = await day.addFlow('burst', SMALL);
  await day.launch({ workers: [{ queue: 'burst', concurrency: 1_000 }] }).ready();
  // A client that has sent only a little may underestimate the cluster, and must still admit the burst.
  await flow.fill(20, 1);
  const impact = await strike(load, () =>
    Promise.all(Array.from({ length: day.scaleCount(200_000) }, () => flow.send())),
  );
  return { impact, targets: () => [noFailedSend(day)] };
}

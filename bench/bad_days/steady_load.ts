/** Measures the capacity, offers half of it, and observes what an event does to that load. */
import { LatencyHistogram } from '../common/latencies.js';
import type { Application } from './application.js';
import type { Day } from './day.js';
import type { Flow } from './flow.js';
import { isNormal, recoverySeconds, type Second } from './timeline.js';
import { holdsWithin, waitFor } from './waiting.js';

/** New nodes are slow while V8 compiles their code, which would make any later latency look normal. */
const WARM_UP_S = 60;
const BASELINE_S = 15;
const CAPACITY_S = 30;
const CAPACITY_WINDOW = 1_000;
const [RECOVERY_S_MAX, SCALED_RECOVERY_S_MIN] = [120, 7];

/** The sends to a queue during a period. */
export interface Period {
  readonly from_s: number;
  readonly to_s: number;
  readonly offered_per_s: number;
  readonly confirmed_per_s: number;
  readonly p50_ms: number;
  readonly p99_ms: number;
}

/** The period of an event. The further figures include the recovery from it. */
export interface Impact extends Period {
  /** The longest time without a confirmation. */
  readonly gap_s: number;
  readonly recovery_s: number;
}

/** A running steady load. */
export interface SteadyLoad {
  readonly day: Day;
  readonly first: Flow;
  readonly second: Flow;
  readonly workers: Application;
  readonly capacity_per_s: number;
  readonly baseline: Period;
}

/** Measures a flow while `act` runs. Calls may be nested. */
export async function observe(day: Day, flow: Flow, act: () => Promise<unknown>): Promise<Period> {
  const latencies = new LatencyHistogram();
  const [from_s, offered, outer] = [day.now(), flow.ledger.count, flow.onConfirmed];
  flow.onConfirmed = (latency_ms) => {
    latencies.record(latency_ms);
    outer?.(latency_ms);
  };
  await act();
  flow.onConfirmed = outer;
  const to_s = day.now();
  const { p50_ms, p99_ms } = latencies.quantiles();
  return {
    from_s,
    to_s,
    offered_per_s: (flow.ledger.count - offered) / (to_s - from_s),
    confirmed_per_s: latencies.count / (to_s - from_s),
    p50_ms: p50_ms ?? Number.NaN,
    p99_ms: p99_ms ?? Number.NaN,
  };
}

/** Returns the messages per second of a closed loop. */
export async function measureCapacity(day: Day): Promise<number> {
  const { first } = await day.openSteadyQueues();
  void first.fill(Infinity, CAPACITY_WINDOW);
  await day.pass(WARM_UP_S);
  const before = first.confirmed;
  const { confirmed_per_s } = await observe(day, first, async () => {
    await day.pass(CAPACITY_S);
    await waitFor('confirmed sends', () => first.confirmed >= before + CAPACITY_WINDOW);
  });
  return confirmed_per_s;
}

/** Starts the load, and resolves once its normal latency is known. */
export async function startSteadyLoad(day: Day, capacity_per_s: number): Promise<SteadyLoad> {
  const queues = await day.openSteadyQueues();
  queues.first.offer(capacity_per_s / 2);
  await day.pass(WARM_UP_S);
  return { day, capacity_per_s, baseline: await observe(day, queues.first, () => day.pass(BASELINE_S)), ...queues };
}

/** Waits until the seconds of the first queue are normal, and returns how long after `from_s` that began. */
export async function awaitRecovery(
  { day, first }: SteadyLoad,
  from_s: number,
  holds: (second: Second) => boolean,
): Promise<number> {
  const recovery = (): number => recoverySeconds(first.timeline.seconds, from_s, holds);
  await holdsWithin(Math.max(SCALED_RECOVERY_S_MIN, day.scaleTime(RECOVERY_S_MAX)), () => recovery() < Infinity);
  return recovery();
}

/** Runs `act` as the event, and waits for the recovery. */
export async function strike(load: SteadyLoad, act: () => Promise<unknown>): Promise<Impact> {
  const { day, first, baseline } = load;
  // The seconds of the timeline then lie wholly inside or outside an event of fixed length.
  const next_s = Math.ceil(day.now());
  await waitFor('the next second', () => day.now() >= next_s, 5);
  let [last_s, gap_s] = [day.now(), 0];
  const endGap = (): void => {
    const now_s = day.now();
    gap_s = Math.max(gap_s, now_s - last_s);
    last_s = now_s;
  };
  first.onConfirmed = endGap;
  const period = await observe(day, first, act);
  const recovery_s = await awaitRecovery(load, period.to_s, (second) =>
    isNormal(second, first.rate_per_s, baseline.p99_ms),
  );
  endGap();
  return { gap_s, recovery_s, ...period };
}

/** Returns the seconds of a flow in a period. */
export function secondsIn(flow: Flow, { from_s, to_s }: Pick<Period, 'from_s' | 'to_s'>): Second[] {
  return flow.timeline.seconds.slice(Math.round(from_s), Math.round(to_s));
}

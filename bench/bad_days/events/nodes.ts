/** Events that strike the nodes. */
import { setTimeout as delay } from 'node:timers/promises';
import { starve } from '../../common/starve.js';
import { SYNC_MS } from '../cluster.js';
import { awaitRecovery, type SteadyLoad, secondsIn, strike } from '../steady_load.js';
import { NORMAL_RATE_SHARE, quantile, windowsOf } from '../timeline.js';
import { noFailedSend, target, type Verdict, WINDOW_S } from '../verdict.js';
import { waitFor } from '../waiting.js';

const MISSED_BODY_BYTES = 50_000;

/** Kills the master of the first queue. The event lasts until a later send has its outcome. */
export async function failover(load: SteadyLoad): Promise<Verdict> {
  const { day, first } = load;
  const master = await day.cluster.busiestMaster();
  const impact = await strike(load, async () => {
    await master.kill();
    const offered = first.ledger.count;
    await waitFor('a send after the kill', () => first.confirmed + first.failed > offered);
  });
  return { impact, targets: () => [noFailedSend(day)] };
}

/** Restarts the nodes in turn. The first of them misses 1 GB while it is down. */
export async function rollingRestart(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  const { cluster } = day;
  cluster.liftWriteLimit();
  const missed = await day.addFlow('missed', { keys: 1_000, body_bytes: MISSED_BODY_BYTES });
  await cluster.nodes[0]?.stop();
  await missed.fill(day.scaleCount(1e9 / MISSED_BODY_BYTES), 32);
  const impact = await strike(load, async () => {
    for (const node of cluster.nodes) {
      await node.stop();
      await cluster.healthy(node.start());
    }
  });
  await day.launch({ workers: [{ queue: 'missed', concurrency: 100 }] }).ready();
  return { impact, targets: () => [noFailedSend(day), target('longest gap in seconds', impact.gap_s, '<=', 2)] };
}

/** Makes the syncs of the first queue's master 50 times slower for a minute. */
export async function slowDisk(load: SteadyLoad): Promise<Verdict> {
  const { day, first, baseline } = load;
  const master = await day.cluster.busiestMaster();
  const impact = await strike(load, async () => {
    day.cluster.setDisk(master, 50 * SYNC_MS);
    await delay(2_000 * day.scaleTime(30));
    day.cluster.setDisk(master, SYNC_MS);
  });
  const later = secondsIn(first, { from_s: impact.from_s + day.scaleTime(30), to_s: impact.to_s });
  const medians_ms = windowsOf(later, WINDOW_S).map((window) =>
    quantile(
      window.map(({ p50_ms }) => p50_ms),
      0.5,
    ),
  );
  return {
    impact,
    targets: () => [target('p50 after 30 s, relative to normal', Math.max(...medians_ms) / baseline.p50_ms, '<=', 2)],
  };
}

/** Gives each node a twentieth of a core for a minute. */
export async function starvation(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  let shares: number[] = [];
  const impact = await strike(load, async () => {
    shares = await Promise.all(day.cluster.nodes.map((node) => starve(node, day.scaleTime(60))));
  });
  const rate_min = NORMAL_RATE_SHARE * load.first.rate_per_s;
  const rate_normal_after_s = await awaitRecovery(load, impact.to_s, ({ confirmed }) => confirmed >= rate_min);
  return {
    impact,
    details: {
      rate_normal_after_s,
      lowest_core_percent: 100 * Math.min(...shares),
      highest_core_percent: 100 * Math.max(...shares),
    },
    targets: () => [target('seconds until normal', impact.recovery_s, '<=', 15)],
  };
}

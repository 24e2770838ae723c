/** Lock servers that are filled with keys: what these take, and how they go. */
import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import type { LockCalls } from '../../src/ts/lock_client/lock_calls.js';
import { LockError } from '../../src/ts/lock_client/lock_error.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { progress } from '../storage/report.js';

/** Calls under way while keys are set. */
export const FILLERS = 256;
const FOREVER = 2n ** 64n - 1n;
const ANY_VERSION = 2n ** 64n - 1n;
const TIMEOUT_MS = 30_000;
const POLL_MS = 20;
const KIB_PER_MIB = 1024;

interface Keys {
  readonly cluster: LocalCluster;
  readonly calls: LockCalls;
  readonly keys: number;
  readonly groups: number;
  /** 0: for ever. */
  readonly lease_s: number;
}

export async function fillWithKeys({
  cluster,
  calls,
  keys,
  groups,
  lease_s,
}: Keys): Promise<Omit<Row, 'subject' | 'engine'>> {
  progress(`lock: ${keys} keys`);
  const lease_time_ms = lease_s === 0 ? FOREVER : BigInt(lease_s * 1_000);
  const began_ms = performance.now();
  let next = 0;
  const filler = async (): Promise<void> => {
    while (next < keys) {
      const key = next++;
      const value = Buffer.from(`some value of ${key}`);
      const info = { key: `a key of twenty ${key}`, value, version: ANY_VERSION, lease_time_ms };
      await untilSet(() => calls.setString(info, { timeout_ms: TIMEOUT_MS }));
    }
  };
  await Promise.all(Array.from({ length: FILLERS }, filler));
  const filled_s = (performance.now() - began_ms) / 1_000;
  const peak_rss_mib = await peakMib(cluster);
  const gone =
    lease_s === 0
      ? { restart_ms: await restart(cluster), peak_rss_after_mib: await peakMib(cluster) }
      : { forgotten_s: await forgotten(cluster, groups, began_ms + (filled_s + lease_s) * 1_000) };
  const about = { case: 'keys', payload_bytes: 0, concurrency: FILLERS, items_per_s: keys / filled_s, failed: 0 };
  return { ...about, ...NO_LATENCIES, ...NO_COST, details: { peak_rss_mib, ...gone } };
}

/** Sets a key again while servers are too busy: once more does no harm here. */
async function untilSet(set: () => Promise<unknown>): Promise<void> {
  for (;;) {
    try {
      await set();
      return;
    } catch (error) {
      if (!(error instanceof LockError) || !error.retryable) throw error;
    }
  }
}

/** The most resident memory that one of the servers ever had. */
async function peakMib(cluster: LocalCluster): Promise<number> {
  const peaks = cluster.locks.map(async ({ pid }) => {
    const status = await readFile(`/proc/${pid}/status`, 'utf8');
    return Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)?.[1]) / KIB_PER_MIB;
  });
  return Math.max(...(await Promise.all(peaks)));
}

/** How long after the last lease is over the servers have no record any more, in seconds. */
async function forgotten(cluster: LocalCluster, groups: number, over_ms: number): Promise<number> {
  const keysOf = async (lock: number): Promise<number> => {
    const names = Array.from({ length: groups }, (_, group) => `phxqueue_lock_keys{group="${group}"}`);
    const keys = await Promise.all(names.map((name) => cluster.lockMetric(lock, name)));
    return keys.reduce<number>((sum, each) => sum + (each ?? 0), 0);
  };
  for (const lock of cluster.locks.keys()) while ((await keysOf(lock)) > 0) await delay(POLL_MS);
  return (performance.now() - over_ms) / 1_000;
}

/** How long a server that was killed takes until it is ready again, in milliseconds. */
async function restart(cluster: LocalCluster): Promise<number> {
  const lock = await cluster.lockMaster();
  await cluster.locks[lock]?.kill();
  const began_ms = performance.now();
  cluster.locks[lock]?.start();
  await cluster.lockReady(lock);
  return performance.now() - began_ms;
}

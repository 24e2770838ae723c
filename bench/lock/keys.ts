/** Implements `npm run bench -- lock --keys N`. */
import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../../harness/local_cluster.js';
import type { LockCalls } from '../../src/ts/lock_client/lock_calls.js';
import { LockError } from '../../src/ts/lock_client/lock_error.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { progress } from '../common/output.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';

/** The number of calls in flight while the keys are set. */
export const FILL_CONCURRENCY = 256;
const FOREVER = UINT64_MAX;
const ANY_VERSION = UINT64_MAX;
const TIMEOUT_MS = 30_000;
const POLL_MS = 20;
const KIB_PER_MIB = 1024;

interface Keys {
  readonly cluster: LocalCluster;
  readonly calls: LockCalls;
  readonly keys: number;
  readonly groups: number;
  /** 0 means that the keys never expire. */
  readonly lease_s: number;
}

/** Fills the lock servers with keys. Measures their memory, and then a restart or the expiry of the keys. */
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
  await Promise.all(Array.from({ length: FILL_CONCURRENCY }, filler));
  const filled_s = (performance.now() - began_ms) / 1_000;
  const peak_rss_mib = await peakMib(cluster);
  const after_fill =
    lease_s === 0
      ? { restart_ms: await restart(cluster), peak_rss_after_mib: await peakMib(cluster) }
      : { forgotten_s: await expiryDelay(cluster, groups, began_ms + (filled_s + lease_s) * 1_000) };
  const about = {
    case: 'keys',
    payload_bytes: 0,
    concurrency: FILL_CONCURRENCY,
    items_per_s: keys / filled_s,
    failed: 0,
  };
  return { ...about, ...NO_LATENCIES, ...NO_COST, details: { peak_rss_mib, ...after_fill } };
}

/** Retries `set` after retryable errors. Setting a key twice is harmless here. */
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

/** Returns the highest peak resident memory of any lock server. */
async function peakMib(cluster: LocalCluster): Promise<number> {
  const peaks = cluster.locks.map(async ({ pid }) => {
    const status = await readFile(`/proc/${pid}/status`, 'utf8');
    return Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)?.[1]) / KIB_PER_MIB;
  });
  return Math.max(...(await Promise.all(peaks)));
}

/** Waits until all keys are deleted. Returns the seconds since `expired_ms`, when the last lease expired. */
async function expiryDelay(cluster: LocalCluster, groups: number, expired_ms: number): Promise<number> {
  const keysOf = async (lock: number): Promise<number> => {
    const names = Array.from({ length: groups }, (_, group) => `phxqueue_lock_keys{group="${group}"}`);
    const keys = await Promise.all(names.map((name) => cluster.lockMetric(lock, name)));
    return keys.reduce<number>((sum, each) => sum + (each ?? 0), 0);
  };
  for (const lock of cluster.locks.keys()) while ((await keysOf(lock)) > 0) await delay(POLL_MS);
  return (performance.now() - expired_ms) / 1_000;
}

/** Kills and restarts the master. Returns the milliseconds until it is ready. */
async function restart(cluster: LocalCluster): Promise<number> {
  const lock = await cluster.lockMaster();
  await cluster.locks[lock]?.kill();
  const began_ms = performance.now();
  cluster.locks[lock]?.start();
  await cluster.lockReady(lock);
  return performance.now() - began_ms;
}

/**
 * `npm run bench -- soak`: checks that memory, open files and disk use stay flat under a long, steady load. Three
 * replicas run as processes; producer and consumer run in this process. It prints one line per minute.
 */
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../harness/local_cluster.js';
import { measureClosedLoop, paced } from './common/calls.js';
import type { Options } from './common/options.js';
import { fixed, progress, whole } from './common/output.js';
import { PIPELINE_SPEC, Pipeline } from './common/pipeline.js';
import { runSubject } from './common/report.js';
import { NO_LATENCIES, type Row } from './common/row.js';
import { watchedStores, withCluster } from './common/servers.js';
import { UsageWatch, usageOf } from './common/usage.js';
import { driftOf, type Minute } from './soak/minutes.js';
import { timeYardstick } from './soak/yardstick.js';
import { median } from './storage/medians.js';

const MIB = 1024 * 1024;
/** A run has at least this many intervals. In a shorter run, each "minute" is shortened to fit. */
const MINUTES_MIN = 30;
const MINUTE_MS = 60_000;
const SAMPLES_PER_MINUTE = 60;
/**
 * The peak rate is averaged over this many intervals, because a shared machine cannot sustain the rate of its fastest
 * few seconds.
 */
const PEAK_MINUTES = 3;

await runSubject(
  {
    subject: 'soak',
    about: 'Runs at a share of the peak rate, and checks that throughput, memory, open files and disk use stay flat.',
    options: {
      engine: 'native',
      minutes: '30',
      load: '0.7',
      size: '100',
      window: '1000',
      queues: '10',
      groups: '1',
    },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    for (const payload_bytes of options.numbers('size')) {
      const shape = { ...PIPELINE_SPEC, engine, queues: options.number('queues'), groups: options.number('groups') };
      const metrics = await withCluster(shape, async (cluster) => {
        const pipeline = await Pipeline.open(cluster, payload_bytes);
        try {
          return await soak(options, cluster, pipeline, { engine, payload_bytes });
        } finally {
          await pipeline.close();
        }
      });
      rows.push({ subject: 'soak', engine, case: 'soak', payload_bytes, concurrency: 0, ...NO_LATENCIES, ...metrics });
    }
  }
  return rows;
}

type SoakMetrics = Omit<
  Row,
  'subject' | 'engine' | 'case' | 'payload_bytes' | 'concurrency' | keyof typeof NO_LATENCIES
>;

async function soak(
  options: Options,
  cluster: LocalCluster,
  pipeline: Pipeline,
  { engine, payload_bytes }: Pick<Row, 'engine' | 'payload_bytes'>,
): Promise<SoakMetrics> {
  const minutes_ms = options.number('minutes') * MINUTE_MS;
  const minute_ms = Math.min(MINUTE_MS, minutes_ms / MINUTES_MIN);
  const seconds = (PEAK_MINUTES * minute_ms) / 1_000;
  const calls = { seconds, items: 1, payload_bytes, servers: watchedStores(cluster), call: () => pipeline.pass() };
  progress(`soak: ${engine}, measuring the peak rate for ${whole(seconds)} s after a warm-up`);
  const peak = await measureClosedLoop({ ...calls, callers: options.number('window') });
  const rate = peak.items_per_s * options.number('load');
  progress(`soak: ${whole(rate)} items/s (peak ${whole(peak.items_per_s)}), for ${options.number('minutes')} min`);
  let handled = 0;
  let failed = 0;
  let not_begun = 0;
  const end = new AbortController();
  const load = paced(rate, end.signal, async () => {
    if (pipeline.is_full) not_begun += 1;
    else if (await pipeline.pass()) handled += 1;
    else failed += 1;
  });
  const watch = await UsageWatch.start(watchedStores(cluster));
  const minutes: Minute[] = [];
  const from_ms = performance.now();
  while (minutes.length < Math.round(minutes_ms / minute_ms)) {
    const before = handled;
    const began_ms = performance.now();
    const usage_range = await sampleUntil(cluster, from_ms + (minutes.length + 1) * minute_ms);
    const at_ms = performance.now();
    const items_per_s = ((handled - before) * 1_000) / (at_ms - began_ms);
    const minute = { items_per_s, ...usage_range };
    minutes.push(minute);
    printMinute((at_ms - from_ms) / MINUTE_MS, minute);
  }
  const done = handled;
  const elapsed_s = (performance.now() - from_ms) / 1_000;
  const cost = await watch.cost(done, payload_bytes);
  end.abort();
  await load;
  return {
    items_per_s: done / elapsed_s,
    ...cost,
    failed,
    details: { ...driftOf(minutes), offered_per_s: rate, not_handled: not_begun + failed },
  };
}

/**
 * Samples each store until `until_ms`. It keeps the minimum of memory and open files, because garbage and client
 * connections fluctuate. It keeps the maximum of disk use, because the log frees whole segments at once.
 */
async function sampleUntil(cluster: LocalCluster, until_ms: number): Promise<Omit<Minute, 'items_per_s'>> {
  const pause_ms = (until_ms - performance.now()) / SAMPLES_PER_MINUTE;
  const all = (value: number): number[] => cluster.stores.map(() => value);
  const usage_range = { rss_mib: all(Infinity), fds: all(Infinity), disk_mib: all(0) };
  const yardsticks_us: number[] = [];
  do {
    await delay(pause_ms);
    // Time a fixed CPU workload, which shows whether the machine itself has slowed down.
    yardsticks_us.push(timeYardstick());
    for (const [store, { pid }] of cluster.stores.entries()) {
      const [usage, files, disk_bytes] = await Promise.all([
        usageOf(pid),
        readdir(`/proc/${pid}/fd`).catch(() => []),
        folderBytes(cluster.storeFolder(store)),
      ]);
      usage_range.rss_mib[store] = Math.min(usage_range.rss_mib[store] ?? 0, (usage?.rss_bytes ?? 0) / MIB);
      usage_range.fds[store] = Math.min(usage_range.fds[store] ?? 0, files.length);
      usage_range.disk_mib[store] = Math.max(usage_range.disk_mib[store] ?? 0, disk_bytes / MIB);
    }
  } while (performance.now() < until_ms);
  return { ...usage_range, yardstick_us: median(yardsticks_us) };
}

/** Sums the file sizes below a folder, ignoring files that are deleted meanwhile. */
async function folderBytes(folder: string): Promise<number> {
  const names = await readdir(folder, { recursive: true }).catch(() => []);
  const sizes = await Promise.all(names.map((name) => stat(join(folder, name)).catch(() => null)));
  return sizes.reduce((sum, found) => sum + (found?.isFile() === true ? found.size : 0), 0);
}

function printMinute(minutes: number, { items_per_s, rss_mib, fds, disk_mib, yardstick_us }: Minute): void {
  const list = (values: readonly number[], digits = 0): string => values.map((value) => fixed(value, digits)).join(' ');
  const memory = `RSS ${list(rss_mib, 1)} MiB, ${list(fds)} files, disk ${list(disk_mib)} MiB`;
  console.log(
    `${fixed(minutes, 1).padStart(6)} min: ${whole(items_per_s)} items/s, ${memory}, yardstick ${whole(yardstick_us)} µs`,
  );
}

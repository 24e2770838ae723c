/** Many callers of `queue.result` that wait at once, spread over three nodes. */
import { setTimeout as delay } from 'node:timers/promises';
import { ServeCluster } from '../../harness/serve_cluster.js';
import { connect } from '../../src/ts/client.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { withCleanup } from '../common/cleanup.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { WITHIN_MS } from '../common/queues.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { usageOf } from '../common/usage.js';

const BATCH = 1_000;
const POLL_MS = 2_000;
/** A caller is not counted for the moment in which it renews its long poll, so the gauge may never show all of them. */
const ARRIVED_SHARE = 0.99;
const WAITS = /^phxqueue_store_outcome_waits\S* (\d+)/gm;
const REQUESTS = /^phxqueue_store_requests_total\{.*method="(?:Await|Find)Message".*\} (\d+)/gm;
const MIB = 1024 * 1024;

/** Measures what the waits cost while nothing happens, and how soon all callers have their results once a worker starts. */
export async function measureWaits(options: Options, engine: Engine): Promise<Row[]> {
  const rows: Row[] = [];
  for (const count of options.numbers('concurrency')) {
    progress(`results: ${engine}, ${whole(count)} callers wait`);
    const cluster = await ServeCluster.start({ nodes: 3, args: ['--engine', engine] });
    const run = (): Promise<Row> => measure(cluster, engine, count, options.number('seconds'));
    rows.push(await withCleanup(() => cluster.close(), run));
  }
  return rows;
}

async function measure(cluster: ServeCluster, engine: Engine, count: number, seconds: number): Promise<Row> {
  const client = await connect(cluster.urls);
  const callers = await Promise.all(cluster.urls.map((url) => connect(url, { logger: SILENT_LOGGER })));
  const queue = await client.createQueue<number, number, number>('jobs', { keepResults: true });
  const ids: string[] = [];
  while (ids.length < count) {
    const batch = Array.from({ length: Math.min(BATCH, count - ids.length) }, (_, at) => ({ body: ids.length + at }));
    ids.push(...(await queue.sendBatch(batch)).map(({ id }) => id));
  }
  const idle = await sample(cluster);
  const waits = ids.map((id, at) => callers[at % callers.length]?.queue('jobs').result(id, { timeoutMs: 0 }));
  const ended = Promise.allSettled(waits);
  let waiting = 0;
  for (let waited_ms = 0; waiting < ARRIVED_SHARE * count && waited_ms < WITHIN_MS / 6; waited_ms += POLL_MS) {
    await delay(POLL_MS);
    waiting = Math.max(waiting, (await sample(cluster)).waits);
  }
  progress(`results: ${whole(waiting)} callers wait at the master`);
  const before = await sample(cluster);
  await delay(seconds * 1_000);
  const after = await sample(cluster);

  progress('results: a worker starts');
  const began_ms = performance.now();
  queue.work(({ body }) => body, { concurrency: BATCH });
  const results = await ended;
  const all_results_ms = performance.now() - began_ms;
  await Promise.all([client, ...callers].map((each) => each.close()));
  const details = {
    waiting: Math.max(waiting, before.waits, after.waits),
    requests_per_caller_minute: ((after.requests - before.requests) / count) * (60 / seconds),
    waiting_cpu_percent: (100 * (after.cpu_s - before.cpu_s)) / seconds,
    added_rss_mib: (after.rss_bytes - idle.rss_bytes) / MIB,
    all_results_ms,
  };
  const failed = results.filter((each, at) => each.status === 'rejected' || each.value !== at).length;
  const about = { subject: 'results', engine, case: 'waits', payload_bytes: 4, concurrency: count };
  return { ...about, items_per_s: null, failed, ...NO_LATENCIES, ...NO_COST, details };
}

/** Sums some figures over the nodes. */
async function sample({ nodes }: ServeCluster): Promise<Record<'waits' | 'requests' | 'cpu_s' | 'rss_bytes', number>> {
  const sums = { waits: 0, requests: 0, cpu_s: 0, rss_bytes: 0 };
  for (const { url, pid } of nodes) {
    const [page, usage] = [await (await fetch(`${url}/metrics`)).text(), await usageOf(pid)];
    for (const [, value] of page.matchAll(WAITS)) sums.waits += Number(value);
    for (const [, value] of page.matchAll(REQUESTS)) sums.requests += Number(value);
    sums.cpu_s += usage?.cpu_s ?? Number.NaN;
    sums.rss_bytes += usage?.rss_bytes ?? Number.NaN;
  }
  return sums;
}

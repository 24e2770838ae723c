/**
 * `npm run bench -- idle`: the CPU and memory use of idle stores with many Paxos groups. Each replica gets a row,
 * because its cost depends on how many groups it leads. `--consumer` adds a row for a consumer in this process.
 */
import { setTimeout as delay } from 'node:timers/promises';
import type { LocalCluster } from '../harness/local_cluster.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { consumerOf, withCluster } from './common/servers.js';
import { usageOf } from './common/usage.js';

/** After this time, each Paxos group is led by its preferred replica, and the consumer treats its queues as idle. */
const SETTLE_MS = 120_000;
const MIB = 1024 * 1024;

await runSubject(
  {
    subject: 'idle',
    about: 'Measures the CPU and memory use of stores without traffic.',
    options: { engine: 'native', seconds: '30', groups: '100', consumer: '' },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) rows.push(...(await measureEngine(options, engine)));
  return rows;
}

function measureEngine(options: Options, engine: Engine): Promise<Row[]> {
  const groups = options.number('groups');
  progress(`idle: ${engine}, ${groups} groups`);
  const consumers = options.flag('consumer') ? 1 : 0;
  return withCluster({ engine, queues: groups, groups, consumers }, async (cluster) => {
    const consumer = consumers > 0 ? consumerOf(cluster, { handlers: { 1: async () => 'OK' } }) : null;
    consumer?.start();
    await delay(SETTLE_MS);
    const pids = [...cluster.stores.map(({ pid }) => pid), ...(consumer === null ? [] : [process.pid])];
    const before = await Promise.all(pids.map(usageOf));
    const began_ms = performance.now();
    await delay(options.number('seconds') * 1_000);
    const after = await Promise.all(pids.map(usageOf));
    const elapsed_s = (performance.now() - began_ms) / 1_000;
    const rows = after.map(async (usage, position): Promise<Row> => {
      const cpu_percent = (100 * ((usage?.cpu_s ?? 0) - (before[position]?.cpu_s ?? 0))) / elapsed_s;
      const is_store = position < cluster.stores.length;
      const about = { subject: 'idle', engine, case: is_store ? `store ${position}` : 'consumer', payload_bytes: 0 };
      const rss_mib = (usage?.rss_bytes ?? 0) / MIB;
      const cost = { ...NO_COST, ...(is_store ? { store_rss_mib: rss_mib } : { client_rss_mib: rss_mib }) };
      const details = { cpu_percent, ...(is_store ? { groups_led: await groupsLed(cluster, position) } : {}) };
      return { ...about, concurrency: 0, items_per_s: null, ...NO_LATENCIES, ...cost, failed: 0, details };
    });
    const measured = await Promise.all(rows);
    await consumer?.stop();
    return measured;
  });
}

async function groupsLed(cluster: LocalCluster, store: number): Promise<number> {
  const metrics = await (await fetch(cluster.storeUrl(store, '/metrics'))).text();
  return metrics.match(/^phxqueue_store_master\{group="\d+"\} 1$/gm)?.length ?? 0;
}

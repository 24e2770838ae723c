/**
 * `npm run bench -- e2e`: the latency from enqueue to handler. Three replicas run as processes; producer and consumer
 * run in this process. Case `window` is a closed loop, `500/s` an open loop at that rate, and `load 0.5` an open loop
 * at that share of the highest rate that a `window` case reached.
 */
import type { LocalCluster } from '../harness/local_cluster.js';
import { type CallStats, type MeasuredCalls, measureClosedLoop, measureOpenLoop } from './common/calls.js';
import { LatencyHistogram } from './common/latencies.js';
import type { Options } from './common/options.js';
import { progress } from './common/output.js';
import { PIPELINE_SPEC, Pipeline } from './common/pipeline.js';
import { type ItemCount, withProfiledCluster } from './common/profile.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { watchedStores } from './common/servers.js';

/** The number of calls in flight during the warm-up. */
const WARM_UP_CALLERS = 100;

type Load = (calls: MeasuredCalls) => Promise<CallStats>;

await runSubject(
  {
    subject: 'e2e',
    about: 'Measures the latency from enqueue to handler.',
    options: {
      engine: 'both',
      size: '100',
      window: '1000',
      rate: '500',
      load: '0.5',
      seconds: '8',
      'warm-up': '10',
      batch: '1',
      queues: '10',
      groups: '1',
      turns: '',
      profile: '',
    },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    const [queues, groups] = [options.number('queues'), options.number('groups')];
    const shape = { ...PIPELINE_SPEC, engine, queues, groups, watched: options.flag('turns') };
    await withProfiledCluster(options.flag('profile'), shape, async (cluster, count) => {
      for (const payload_bytes of options.numbers('size')) {
        const about = { subject: 'e2e', engine, payload_bytes };
        for (const row of await measureSize(options, cluster, count, about)) rows.push({ ...about, ...row });
      }
    });
  }
  return rows;
}

async function measureSize(
  options: Options,
  cluster: LocalCluster,
  count: ItemCount,
  { engine, payload_bytes }: Pick<Row, 'engine' | 'payload_bytes'>,
): Promise<Omit<Row, 'subject' | 'engine' | 'payload_bytes'>[]> {
  const items = options.number('batch');
  const pipeline = await Pipeline.open(cluster, payload_bytes);
  const measureCase = async (name: string, concurrency: number, load: Load) => {
    progress(`e2e: ${engine}, ${payload_bytes} B, ${name}`);
    let acknowledged = new LatencyHistogram();
    const metrics = await load({
      seconds: options.number('seconds'),
      items,
      payload_bytes,
      servers: watchedStores(cluster),
      call: async () => {
        const began_ms = performance.now();
        const passed = await pipeline.passBatch(items, () => acknowledged.record(performance.now() - began_ms));
        if (passed) count.items += items;
        return passed;
      },
      onStart: () => {
        acknowledged = new LatencyHistogram();
      },
    });
    const { p50_ms, p99_ms } = acknowledged.quantiles();
    const details = { acknowledged_p50_ms: p50_ms ?? 0, acknowledged_p99_ms: p99_ms ?? 0 };
    return { case: name, concurrency, ...metrics, details };
  };
  try {
    const seconds = options.number('warm-up');
    await measureCase('warm-up', 0, (calls) => measureClosedLoop({ ...calls, callers: WARM_UP_CALLERS, seconds }));
    const rows = [];
    for (const callers of options.numbers('window').filter((window) => window > 0)) {
      rows.push(await measureCase('window', callers, (calls) => measureClosedLoop({ ...calls, callers })));
    }
    const most_per_s = Math.max(0, ...rows.map(({ items_per_s }) => items_per_s));
    const load = options.number('load');
    const rates = [
      { name: `${options.number('rate')}/s`, items_per_s: options.number('rate') },
      { name: `load ${load}`, items_per_s: load * most_per_s },
    ];
    for (const { name, items_per_s } of rates.filter((rate) => rate.items_per_s > 0)) {
      rows.push(await measureCase(name, 0, (calls) => measureOpenLoop({ ...calls, calls_per_s: items_per_s / items })));
    }
    return rows;
  } finally {
    await pipeline.close();
  }
}

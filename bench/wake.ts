/**
 * `npm run bench -- wake`: the latency from enqueue to handler on an idle queue, with default settings. Three replicas
 * run as processes; producer and consumer run in this process. Single items are sent 100 to 200 ms apart.
 */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { Pipeline } from './common/pipeline.js';
import { runSubject } from './common/report.js';
import { NO_COST, type Row } from './common/row.js';
import { withCluster } from './common/servers.js';

const PAUSE_MS = 100;
/** After this time, the consumer treats its queues as idle, and polls many of them in one request. */
const IDLE_AFTER_MS = 6_000;
/** The warm-up's callers, and the items that each sends. In production, even idle queues are on warm servers. */
const WARM_UP = { callers: 100, items: 200 };
const BLOCK = Buffer.alloc(4096, 'w');

await runSubject(
  {
    subject: 'wake',
    about: 'Enqueues one item at a time on idle queues at default settings, and waits until its handler is called.',
    options: { engine: 'native', size: '100', items: '300', queues: '20', groups: '1' },
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) rows.push(await measureEngine(options, engine));
  return rows;
}

function measureEngine(options: Options, engine: Engine): Promise<Row> {
  const [queues, groups, payload_bytes] = [options.number('queues'), options.number('groups'), options.number('size')];
  progress(`wake: ${engine}, ${queues} queues`);
  return withCluster({ engine, queues, groups, consumers: 1 }, async (cluster) => {
    const pipeline = await Pipeline.open(cluster, payload_bytes);
    await warmUp(pipeline);
    const disk = await open(join(cluster.folder, 'raw'), 'w');
    const [handled_ms, acknowledged_ms, synced_ms]: [number[], number[], number[]] = [[], [], []];
    const began_ms = performance.now();
    for (let item = 0; item < options.number('items'); item += 1) {
      synced_ms.push(await sync(disk));
      await delay(PAUSE_MS * (1 + Math.random()));
      const enqueued_ms = performance.now();
      const passed = await pipeline.pass(() => acknowledged_ms.push(performance.now() - enqueued_ms));
      if (passed) handled_ms.push(performance.now() - enqueued_ms);
    }
    const elapsed_s = (performance.now() - began_ms) / 1_000;
    await disk.close();
    await pipeline.close();
    const [acknowledged, synced] = [latenciesOf(acknowledged_ms), latenciesOf(synced_ms)];
    return {
      subject: 'wake',
      engine,
      case: 'idle',
      payload_bytes,
      concurrency: 1,
      items_per_s: handled_ms.length / elapsed_s,
      ...latenciesOf(handled_ms),
      ...NO_COST,
      failed: options.number('items') - handled_ms.length,
      details: {
        acknowledged_p50_ms: acknowledged.p50_ms ?? 0,
        acknowledged_p99_ms: acknowledged.p99_ms ?? 0,
        raw_sync_p50_ms: synced.p50_ms ?? 0,
        raw_sync_p99_ms: synced.p99_ms ?? 0,
      },
    };
  });
}

async function warmUp(pipeline: Pipeline): Promise<void> {
  const callers = Array.from({ length: WARM_UP.callers }, async () => {
    for (let item = 0; item < WARM_UP.items; item += 1) await pipeline.pass();
  });
  await Promise.all(callers);
  await delay(IDLE_AFTER_MS);
}

/** Times a raw write and sync. It runs before each item, to reveal disk stalls. */
async function sync(disk: FileHandle): Promise<number> {
  const began_ms = performance.now();
  await disk.write(BLOCK, 0, BLOCK.length, 0);
  await disk.datasync();
  return performance.now() - began_ms;
}

/**
 * `npm run bench -- dequeue`: how fast a backlog is drained from three replicas. Case `get` sends raw Gets, one at a
 * time per queue. Case `handler` runs a full consumer with a no-op handler and one worker process per CPU; with
 * `--profile` the handler runs in this process instead.
 */
import { mkdir, readdir, readFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import type { LocalCluster } from '../harness/local_cluster.js';
import { WIRE_CURSOR_NONE } from '../src/ts/protocol/limits.js';
import { COUNTS_FOLDER, type HandlerCounts } from './common/counting_handler.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { type ItemCount, withProfiledCluster } from './common/profile.js';
import { Queues, START_POSITION } from './common/queues.js';
import { runSubject } from './common/report.js';
import { NO_LATENCIES, type Row } from './common/row.js';
import { consumerOf, watchedStores } from './common/servers.js';
import { until } from './common/until.js';
import { UsageWatch } from './common/usage.js';

const ITEMS_PER_ADD_MAX = 1_000;
/** Two consumer groups read the same backlog: the first through the consumer, the second with raw Gets. */
const HANDLER_GROUP = 1;
const RAW_GET_GROUP = 2;

interface Work {
  readonly cluster: LocalCluster;
  readonly queues: Queues;
  readonly count: ItemCount;
  readonly engine: Engine;
  readonly payload_bytes: number;
}

await runSubject(
  {
    subject: 'dequeue',
    about: 'Drains and acknowledges a backlog, first with raw Gets and then through a consumer.',
    options: {
      engine: 'both',
      items: '1000000',
      size: '100',
      'warm-up': '5',
      batch: '1000',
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
    for (const payload_bytes of options.numbers('size')) {
      const shape = {
        engine,
        queues: options.number('queues'),
        groups: options.number('groups'),
        watched: options.flag('turns'),
        consumers: 1,
        consumer_groups: [HANDLER_GROUP, RAW_GET_GROUP],
        topic: { consumer_ignore_consumer_group_ids: [RAW_GET_GROUP], batch_limit: options.number('batch') },
      };
      await withProfiledCluster(options.flag('profile'), shape, async (cluster, count) => {
        const queues = new Queues(cluster, { queues: options.number('queues'), payload_bytes });
        try {
          progress(`dequeue: ${engine}, ${payload_bytes} B, filling the queues`);
          await queues.add(options.number('items'), Math.min(ITEMS_PER_ADD_MAX, options.number('items')));
          const work = { cluster, queues, count, engine, payload_bytes };
          progress(`dequeue: ${engine}, ${payload_bytes} B, warm-up`);
          await warmUp(work, options.number('batch'), options.number('warm-up'));
          progress(`dequeue: ${engine}, ${payload_bytes} B, raw Gets`);
          const raw = await fetchAll(work, options.number('batch'));
          progress(`dequeue: ${engine}, ${payload_bytes} B, through the consumer`);
          const handled = options.flag('profile') ? await consumeInThisProcess(work) : await consumeInWorkers(work);
          rows.push(raw, {
            ...handled,
            details: { of_raw_gets: Number(handled.items_per_s) / Number(raw.items_per_s) },
          });
        } finally {
          await queues.close();
        }
      });
    }
  }
  return rows;
}

/** Reads the backlog repeatedly without acknowledging it, so that the measurement still finds all of it. */
async function warmUp({ queues, count }: Work, limit: number, seconds: number): Promise<void> {
  const until_ms = performance.now() + seconds * 1_000;
  const read = async (queue: number): Promise<void> => {
    let at = START_POSITION;
    while (performance.now() < until_ms) {
      const response = await queues.get(queue, RAW_GET_GROUP, limit, at);
      if (response === null) continue;
      count.items += response.items.length;
      at = response.items.length === 0 ? START_POSITION : { prev: WIRE_CURSOR_NONE, next: response.next_cursor_id };
    }
  };
  await Promise.all(Array.from({ length: queues.count }, (_, queue) => read(queue)));
}

/** Drains the backlog with one reader per queue. The latencies are those of a Get. */
async function fetchAll({ cluster, queues, count, engine, payload_bytes }: Work, limit: number): Promise<Row> {
  const times_ms: number[] = [];
  let fetched = 0;
  let failed = 0;
  const read = async (queue: number): Promise<void> => {
    let at = START_POSITION;
    for (let got = 0; ; ) {
      const began_ms = performance.now();
      const response = await queues.get(queue, RAW_GET_GROUP, limit, at);
      if (response === null) {
        failed += 1;
        continue;
      }
      times_ms.push(performance.now() - began_ms);
      got += response.items.length;
      fetched += response.items.length;
      count.items += response.items.length;
      // The last Get returns no items, and acknowledges the remaining ones.
      if (response.items.length === 0 && got >= queues.addedTo(queue)) return;
      at = { prev: response.next_cursor_id, next: response.next_cursor_id };
    }
  };
  const watch = await UsageWatch.start(watchedStores(cluster));
  const began_ms = performance.now();
  await Promise.all(Array.from({ length: queues.count }, (_, queue) => read(queue)));
  const elapsed_s = (performance.now() - began_ms) / 1_000;
  const cost = await watch.cost(fetched, payload_bytes);
  const about = { subject: 'dequeue', engine, case: 'get', payload_bytes, concurrency: queues.count };
  return { ...about, items_per_s: fetched / elapsed_s, ...latenciesOf(times_ms), ...cost, failed };
}

async function consumeInWorkers({ cluster, queues, engine, payload_bytes }: Work): Promise<Row> {
  const folder = join(cluster.folder, 'counts');
  await mkdir(folder);
  process.env[COUNTS_FOLDER] = folder;
  const consumer = consumerOf(cluster, {
    handler_modules: { 1: new URL('./common/counting_handler.js', import.meta.url) },
    nproc: availableParallelism(),
  });
  const watch = await UsageWatch.start(watchedStores(cluster));
  consumer.start();
  await until(async () => (consumer.stats.counts.handled >= queues.added ? true : null));
  await consumer.stop();
  const cost = await watch.cost(queues.added, payload_bytes);
  const counts = await handlerCounts(folder);
  const first_at_ms = Math.min(...counts.map((each) => each.first_at_ms));
  const last_at_ms = Math.max(...counts.map((each) => each.last_at_ms));
  const cpu_s = counts.reduce((sum, each) => sum + each.cpu_s, 0);
  return {
    ...handlerRow(engine, payload_bytes, queues),
    ...cost,
    items_per_s: (queues.added * 1_000) / (last_at_ms - first_at_ms),
    client_cpu_s_per_million: (cpu_s * 1e6) / queues.added,
    client_rss_mib: Math.max(...counts.map((each) => each.rss_mib)),
  };
}

async function handlerCounts(folder: string): Promise<HandlerCounts[]> {
  const files = await readdir(folder);
  return Promise.all(files.map(async (file) => JSON.parse(await readFile(join(folder, file), 'utf8'))));
}

async function consumeInThisProcess({ cluster, queues, count, engine, payload_bytes }: Work): Promise<Row> {
  let handled = 0;
  const all = queues.added;
  let onAll: () => void = () => undefined;
  const handled_all = new Promise<void>((resolve) => {
    onAll = resolve;
  });
  const consumer = consumerOf(cluster, {
    handlers: {
      1: async () => {
        handled += 1;
        count.items += 1;
        if (handled === all) onAll();
        return 'OK';
      },
    },
  });
  const watch = await UsageWatch.start(watchedStores(cluster));
  const began_ms = performance.now();
  consumer.start();
  await handled_all;
  // Stopping acknowledges the remaining items.
  await consumer.stop();
  const elapsed_s = (performance.now() - began_ms) / 1_000;
  const cost = await watch.cost(all, payload_bytes);
  return { ...handlerRow(engine, payload_bytes, queues), ...cost, items_per_s: all / elapsed_s };
}

function handlerRow(engine: Engine, payload_bytes: number, queues: Queues) {
  const about = { subject: 'dequeue', engine, case: 'handler', payload_bytes, concurrency: queues.count };
  return { ...about, ...NO_LATENCIES, failed: 0 };
}

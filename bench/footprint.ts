/**
 * `npm run bench -- footprint`: the memory use and write amplification of a store. Raw Adds alternate with raw Gets.
 * Case `memory` adds 100-byte items and leaves some unread. Case `written` measures the bytes written, once the log
 * is reusing its segments.
 */
import { setTimeout } from 'node:timers/promises';
import type { LocalCluster } from '../harness/local_cluster.js';
import type { Engine, Options } from './common/options.js';
import { progress, whole } from './common/output.js';
import { Queues } from './common/queues.js';
import { Reader } from './common/reader.js';
import { runSubject } from './common/report.js';
import { NO_LATENCIES, type Row } from './common/row.js';
import { watchedStores, withCluster } from './common/servers.js';
import { UsageWatch, usageOf } from './common/usage.js';

const CONSUMER_GROUP = 1;
const ITEMS_PER_GET = 1_000;
/** The most payload bytes and items of one Add. */
const ADD_BYTES = 100 * 1024;
const ITEMS_PER_ADD_MAX = 1_000;
/** The items are added in this many rounds, each followed by reads. */
const ROUNDS = 20;
/** Memory counts as settled after this long without a drop. Stores release free memory every ten seconds. */
const SETTLED_AFTER_S = 12;
const SETTLE_WAIT_S_MAX = 60;
const MIB = 1024 * 1024;
/** The item size of the `memory` case. Payloads stay in the log, so only their index entries take memory. */
const MEMORY_PAYLOAD_BYTES = 100;
/**
 * The payload that case `written` adds twice: as a warm-up, and then measured. It is several times what the log retains
 * with `SHORT_HISTORY`.
 */
const WRITTEN_BYTES = 256 * 1024 * 1024;
/** Retains no acknowledged items and checkpoints every second, so that the log soon reuses its segments. */
const SHORT_HISTORY = { store_paxos_hold_log_count: 0, store_make_cp_interval_s: 1 };

await runSubject(
  {
    subject: 'footprint',
    about: 'Measures the memory of a store after many items, and its write amplification in the steady state.',
    options: {
      engine: 'both',
      items: '10000000',
      unread: '1000000',
      size: '1024',
      queues: '10',
      groups: '1',
      only: 'memory,written',
    },
    parts: ['memory', 'written'],
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    if (options.runs('memory')) rows.push(await measureMemory(options, engine));
    for (const payload_bytes of options.runs('written') ? options.numbers('size') : []) {
      rows.push(await measureWritten(options, engine, payload_bytes));
    }
  }
  return rows;
}

interface Amounts {
  readonly payload_bytes: number;
  readonly warm_up_items: number;
  readonly items: number;
  readonly unread: number;
  readonly topic: Readonly<Record<string, number>>;
  /** Whether to also report the stores' memory after the load has ended. */
  readonly reports_idle_memory: boolean;
}

async function measureMemory(options: Options, engine: Engine): Promise<Row> {
  const [items, unread] = [options.number('items'), options.number('unread')];
  progress(`footprint: ${engine}, ${whole(items)} items, ${whole(unread)} of them unread`);
  return measureAmounts(options, engine, 'memory', {
    payload_bytes: MEMORY_PAYLOAD_BYTES,
    warm_up_items: 0,
    items,
    unread,
    topic: {},
    reports_idle_memory: true,
  });
}

async function measureWritten(options: Options, engine: Engine, payload_bytes: number): Promise<Row> {
  progress(`footprint: ${engine}, ${payload_bytes} B, bytes written`);
  const items = Math.ceil(WRITTEN_BYTES / payload_bytes);
  return measureAmounts(options, engine, 'written', {
    payload_bytes,
    warm_up_items: items,
    items,
    unread: 0,
    topic: SHORT_HISTORY,
    reports_idle_memory: false,
  });
}

async function measureAmounts(
  options: Options,
  engine: Engine,
  name: string,
  { payload_bytes, warm_up_items, items, unread, topic, reports_idle_memory }: Amounts,
): Promise<Row> {
  const queues_count = options.number('queues');
  const shape = { engine, queues: queues_count, groups: options.number('groups'), topic };
  return withCluster(shape, async (cluster) => {
    const queues = new Queues(cluster, { queues: queues_count, payload_bytes });
    const readers = Array.from({ length: queues_count }, (_, queue) => {
      return new Reader(queues, queue, CONSUMER_GROUP, ITEMS_PER_GET);
    });
    const addAndRead = async (added: number, left: number): Promise<void> => {
      for (let round = 0; round < ROUNDS; round += 1) {
        await queues.add(added / ROUNDS, itemsPerAdd(payload_bytes));
        await Promise.all(
          readers.map((reader, queue) => readUntil(reader, queues.addedTo(queue) - left / queues_count)),
        );
      }
    };
    try {
      if (warm_up_items > 0) await addAndRead(warm_up_items, unread);
      const before = queues.added;
      const watch = await UsageWatch.start(watchedStores(cluster));
      const began_ms = performance.now();
      await addAndRead(items, unread);
      const elapsed_s = (performance.now() - began_ms) / 1_000;
      const added = queues.added - before;
      const cost = await watch.cost(added, payload_bytes);
      const about = { subject: 'footprint', engine, case: name, payload_bytes, concurrency: queues_count };
      const row = { ...about, items_per_s: added / elapsed_s, ...NO_LATENCIES, ...cost, failed: 0 };
      return reports_idle_memory ? { ...row, details: { settled_rss_mib: await settledRssMib(cluster) } } : row;
    } finally {
      await queues.close();
    }
  });
}

/** Waits until the resident memory of the largest store stops falling, and returns it. */
async function settledRssMib(cluster: LocalCluster): Promise<number> {
  let least_mib = Number.POSITIVE_INFINITY;
  for (let [elapsed_s, since_s] = [0, 0]; elapsed_s < SETTLE_WAIT_S_MAX && since_s < SETTLED_AFTER_S; elapsed_s += 1) {
    const usages = await Promise.all(cluster.stores.map(({ pid }) => usageOf(pid)));
    const most_mib = Math.max(...usages.map((usage) => usage?.rss_bytes ?? 0)) / MIB;
    since_s = most_mib < least_mib - 1 ? 0 : since_s + 1;
    least_mib = Math.min(least_mib, most_mib);
    await setTimeout(1_000);
  }
  return least_mib;
}

function itemsPerAdd(payload_bytes: number): number {
  return Math.max(1, Math.min(ITEMS_PER_ADD_MAX, Math.floor(ADD_BYTES / payload_bytes)));
}

/** Reads until `through` items have been read. The next Get acknowledges the last of them. */
async function readUntil(reader: Reader, through: number): Promise<void> {
  while (reader.taken < through) await reader.next();
}

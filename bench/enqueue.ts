/**
 * `npm run bench -- enqueue`: items that are on the disks of a majority before they count. 3 stores as processes and the producer in
 * this one. `single`: each caller has one plain Add under way on a connection of its own, as clients without batches do. `window`: so many
 * calls are under way in one producer. `load 0.5`: it gets them at this share of the highest rate before, whatever became of earlier ones.
 */
import type { LocalCluster } from '../harness/local_cluster.js';
import { Producer } from '../src/ts/producer/producer.js';
import type { SendResult } from '../src/ts/producer/send/pending.js';
import { EnqueueError } from '../src/ts/store_client/enqueue_error.js';
import { BareCallers } from './common/bare_callers.js';
import { type CallFigures, closedCalls, type MeasuredCalls, openCalls } from './common/calls.js';
import type { Engine, Options } from './common/options.js';
import { type ItemCount, withProfiledCluster } from './common/profile.js';
import { TOPIC_ID } from './common/queues.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { watchedStores } from './common/servers.js';
import { progress } from './storage/report.js';

/** What servers serve before anything counts. */
const WARM_UP = { callers: 100, payload_bytes: 100 };

/** What a window may have under way does not fit the producer's default in bytes at the largest sizes. */
const PENDING_BYTES_MAX = 1024 * 1024 * 1024;

interface Work {
  readonly cluster: LocalCluster;
  readonly count: ItemCount;
  readonly engine: Engine;
  readonly payload_bytes: number;
}

await runSubject(
  {
    subject: 'enqueue',
    about: 'Enqueues items that are on the disks of a majority before they count.',
    options: {
      engine: 'both',
      size: '100',
      concurrency: '1,10,100',
      window: '100,1000,10000',
      load: '0.5',
      seconds: '8',
      'warm-up': '20',
      batch: '1',
      queues: '10',
      groups: '1',
      keyed: '',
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
    const shape = { engine, queues, groups, watched: options.flag('turns') };
    await withProfiledCluster(options.flag('profile'), shape, async (cluster, count) => {
      await warmUp(options, { cluster, count, engine, payload_bytes: WARM_UP.payload_bytes });
      for (const payload_bytes of options.numbers('size')) {
        rows.push(...(await measureSize(options, { cluster, count, engine, payload_bytes })));
      }
    });
  }
  return rows;
}

/** New processes take several times as long for an item as those that have served 100,000: with few callers rows would tell of that. */
async function warmUp(options: Options, work: Work): Promise<void> {
  const { callers } = WARM_UP;
  const ways = [false, true];
  const seconds = options.number('warm-up') / ways.length;
  progress(`enqueue: ${work.engine}, warm-up`);
  for (const in_window of ways) {
    await enqueueAt(options, work, in_window, (calls) => closedCalls({ ...calls, callers, seconds }));
  }
}

async function measureSize(options: Options, work: Work): Promise<Row[]> {
  const { engine, payload_bytes } = work;
  const rows: Row[] = [];
  const cases = [
    ...options.numbers('concurrency').map((callers) => ({ name: 'single', callers })),
    ...options.numbers('window').map((callers) => ({ name: 'window', callers })),
  ].filter(({ callers }) => callers > 0);
  for (const { name, callers } of cases) {
    progress(`enqueue: ${engine}, ${payload_bytes} B, ${name} ${callers}`);
    const figures = await enqueueAt(options, work, name === 'window', (calls) => closedCalls({ ...calls, callers }));
    const keyed = options.flag('keyed') && name === 'window' ? ', keyed' : '';
    const watched = options.flag('turns') ? ', watched' : '';
    const row = { subject: 'enqueue', engine, case: name + keyed + watched, payload_bytes, concurrency: callers };
    rows.push({ ...row, ...figures });
  }
  const load = options.number('load');
  const items_per_s = load * Math.max(0, ...rows.map((row) => row.items_per_s ?? 0));
  if (items_per_s > 0) {
    progress(`enqueue: ${engine}, ${payload_bytes} B, ${items_per_s.toFixed(0)} items/s`);
    const calls_per_s = items_per_s / options.number('batch');
    const figures = await enqueueAt(options, work, true, (calls) => openCalls({ ...calls, calls_per_s }));
    rows.push({ subject: 'enqueue', engine, case: `load ${load}`, payload_bytes, concurrency: 0, ...figures });
  }
  return rows;
}

async function enqueueAt(
  options: Options,
  work: Work,
  in_window: boolean,
  measureCalls: (calls: MeasuredCalls) => Promise<CallFigures>,
): Promise<CallFigures> {
  const { cluster, payload_bytes } = work;
  const items = options.number('batch');
  const client = in_window ? await producerOf(options, work, items) : adderOf(options, work, items);
  try {
    return await measureCalls({
      seconds: options.number('seconds'),
      items,
      payload_bytes,
      servers: watchedStores(cluster),
      call: client.enqueue,
    });
  } finally {
    await client.close();
  }
}

/** Adds items for a caller; resolves to whether that worked. */
interface Client {
  readonly enqueue: (caller: number) => Promise<boolean>;
  readonly close: () => Promise<void>;
}

function adderOf(options: Options, { cluster, count, payload_bytes }: Work, items: number): Client {
  const queues = options.number('queues');
  const callers = new BareCallers(cluster, (caller) => ({ queue_id: caller % queues, items, payload_bytes }));
  const enqueue = async (caller: number): Promise<boolean> => {
    const taken = await callers.enqueue(caller);
    if (taken) count.items += items;
    return taken;
  };
  return { enqueue, close: async () => callers.close() };
}

async function producerOf(options: Options, { cluster, count, payload_bytes }: Work, items: number): Promise<Client> {
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, pending_bytes_max: PENDING_BYTES_MAX });
  const buffer = Buffer.alloc(payload_bytes, 'a');
  const uinOf = (caller: number): number => (options.flag('keyed') ? caller + 1 : 0);
  const itemOf = (caller: number) => ({ topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin: uinOf(caller), buffer });
  const taken = (): true => {
    count.items += items;
    return true;
  };
  const one = (caller: number): Promise<boolean> => producer.enqueue(itemOf(caller)).then(taken, isRefused);
  const many = async (caller: number): Promise<boolean> => {
    const results = await resultsOf(producer.enqueueAll(Array.from({ length: items }, () => itemOf(caller))));
    return results.length > 0 && results.every(({ error }) => error === undefined) && taken();
  };
  return { enqueue: items === 1 ? one : many, close: () => producer.close() };
}

function isRefused(error: unknown): false {
  if (error instanceof EnqueueError) return false;
  throw error;
}

/** None if the call was refused as a whole. */
async function resultsOf(call: Promise<SendResult[]>): Promise<SendResult[]> {
  try {
    return await call;
  } catch (error) {
    if (error instanceof EnqueueError) return [];
    throw error;
  }
}

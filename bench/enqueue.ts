/**
 * `npm run bench -- enqueue`: the throughput and latency of durable enqueues. Three replicas run as processes; the
 * clients run in this process. In case `single`, each caller sends plain Adds on its own connection. In `window`, the
 * callers share one producer. `load 0.5` is an open loop at that share of the best rate measured.
 */
import type { LocalCluster } from '../harness/local_cluster.js';
import { Producer } from '../src/ts/producer/producer.js';
import type { SendResult } from '../src/ts/producer/send/pending.js';
import { EnqueueError } from '../src/ts/store_client/enqueue_error.js';
import { BareCallers } from './common/bare_callers.js';
import { type CallStats, type MeasuredCalls, measureClosedLoop, measureOpenLoop } from './common/calls.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { type ItemCount, withProfiledCluster } from './common/profile.js';
import { TOPIC_ID } from './common/queues.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { watchedStores } from './common/servers.js';

/** The load during the warm-up. */
const WARM_UP = { callers: 100, payload_bytes: 100 };

/** With large items, the enqueues in flight would exceed the producer's default `pending_bytes_max`. */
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
    about: 'Measures enqueues, each acknowledged after a majority of the replicas has synced it.',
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

/** A new process is several times slower until it has served about 100,000 items, which would distort the results. */
async function warmUp(options: Options, work: Work): Promise<void> {
  const { callers } = WARM_UP;
  const ways = [false, true];
  const seconds = options.number('warm-up') / ways.length;
  progress(`enqueue: ${work.engine}, warm-up`);
  for (const uses_producer of ways) {
    await enqueueAt(options, work, uses_producer, (calls) => measureClosedLoop({ ...calls, callers, seconds }));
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
    const metrics = await enqueueAt(options, work, name === 'window', (calls) =>
      measureClosedLoop({ ...calls, callers }),
    );
    const keyed = options.flag('keyed') && name === 'window' ? ', keyed' : '';
    const watched = options.flag('turns') ? ', watched' : '';
    const row = { subject: 'enqueue', engine, case: name + keyed + watched, payload_bytes, concurrency: callers };
    rows.push({ ...row, ...metrics });
  }
  const load = options.number('load');
  const items_per_s = load * Math.max(0, ...rows.map((row) => row.items_per_s ?? 0));
  if (items_per_s > 0) {
    progress(`enqueue: ${engine}, ${payload_bytes} B, ${items_per_s.toFixed(0)} items/s`);
    const calls_per_s = items_per_s / options.number('batch');
    const metrics = await enqueueAt(options, work, true, (calls) => measureOpenLoop({ ...calls, calls_per_s }));
    rows.push({ subject: 'enqueue', engine, case: `load ${load}`, payload_bytes, concurrency: 0, ...metrics });
  }
  return rows;
}

async function enqueueAt(
  options: Options,
  work: Work,
  uses_producer: boolean,
  measureCalls: (calls: MeasuredCalls) => Promise<CallStats>,
): Promise<CallStats> {
  const { cluster, payload_bytes } = work;
  const items = options.number('batch');
  const client = uses_producer ? await producerOf(options, work, items) : rawAddClientOf(options, work, items);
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

/** `enqueue` adds the items of one call, and resolves to whether that succeeded. */
interface Client {
  readonly enqueue: (caller: number) => Promise<boolean>;
  readonly close: () => Promise<void>;
}

function rawAddClientOf(options: Options, { cluster, count, payload_bytes }: Work, items: number): Client {
  const queues = options.number('queues');
  const callers = new BareCallers(cluster, (caller) => ({ queue_id: caller % queues, items, payload_bytes }));
  const enqueue = async (caller: number): Promise<boolean> => {
    const accepted = await callers.enqueue(caller);
    if (accepted) count.items += items;
    return accepted;
  };
  return { enqueue, close: async () => callers.close() };
}

async function producerOf(options: Options, { cluster, count, payload_bytes }: Work, items: number): Promise<Client> {
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, pending_bytes_max: PENDING_BYTES_MAX });
  const buffer = Buffer.alloc(payload_bytes, 'a');
  const uinOf = (caller: number): number => (options.flag('keyed') ? caller + 1 : 0);
  const itemOf = (caller: number) => ({ topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin: uinOf(caller), buffer });
  const accepted = (): true => {
    count.items += items;
    return true;
  };
  const one = (caller: number): Promise<boolean> => producer.enqueue(itemOf(caller)).then(accepted, isRefused);
  const many = async (caller: number): Promise<boolean> => {
    const results = await resultsOf(producer.enqueueAll(Array.from({ length: items }, () => itemOf(caller))));
    return results.length > 0 && results.every(({ error }) => error === undefined) && accepted();
  };
  return { enqueue: items === 1 ? one : many, close: () => producer.close() };
}

function isRefused(error: unknown): false {
  if (error instanceof EnqueueError) return false;
  throw error;
}

/** Resolves to an empty array if the whole call was rejected. */
async function resultsOf(call: Promise<SendResult[]>): Promise<SendResult[]> {
  try {
    return await call;
  } catch (error) {
    if (error instanceof EnqueueError) return [];
    throw error;
  }
}

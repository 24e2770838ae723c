/**
 * `npm run bench -- stores`: the CPU time per message of a cluster with 1, 2 and 4 stores. Each cluster gets the same
 * load from the SDK on 16 queues. The figures are CPU times of threads, so they hold even if the stores share cores.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { ServeCluster, type ServeProcess } from '../harness/serve_cluster.js';
import { addStore, startFirstNode } from '../harness/serve_stores.js';
import { assert } from '../src/ts/errors.js';
import { connect } from '../src/ts/sdk/client.js';
import { textCodec } from '../src/ts/sdk/formats/body.js';
import { withCleanup } from './common/cleanup.js';
import { endProgress, fixed, printTable, progress } from './common/output.js';
import { usageOf } from './common/usage.js';

const USAGE = `usage: npm run bench -- stores [--stores N,N,...] [--nodes N] [--messages N] [--warm-up N] [--batch N] [--json FILE]

  --stores N,N,...   the numbers of stores (1,2,4)
  --nodes N          the nodes of each store: 1, 3 or 5 (1)
  --messages N       the messages to send, receive and acknowledge (500000)
  --warm-up N        the messages before those (as many again for each store)
  --batch N          the messages in each request (100)
  --json FILE        write the results as JSON`;

const QUEUES = Array.from({ length: 16 }, (_, index) => `bench-${index}`);
const TIMEOUT_MS = 120_000;
const IDLE_MS = 3_000;
const BODY = 'x'.repeat(100);

/** The costs of one message, from its send to its ack. */
export interface StoresRow {
  readonly stores: number;
  /** The CPU time of the busiest store thread, divided by the messages of the whole cluster. */
  readonly busiest_thread_us: number;
  /** The same, relative to the first row. */
  readonly of_first: number;
  /** The CPU time of all store threads together. */
  readonly store_threads_us: number;
  /** The part of it that the same stores would have used without load. */
  readonly idle_us: number;
  /** The messages that share one sync of a log. */
  readonly messages_per_sync: number;
  /** The CPU time of all other threads of the nodes: log writers, compilers and garbage collectors. */
  readonly other_threads_us: number;
  /** The bytes that one node of the message's store appends to its log. */
  readonly log_bytes: number;
  readonly largest_rss_mib: number;
  /** The longer a run takes, the more the figures include of the CPU time that an idle store uses. */
  readonly seconds: number;
}

const { values } = parseArgs({
  options: {
    stores: { type: 'string', default: '1,2,4' },
    nodes: { type: 'string', default: '1' },
    messages: { type: 'string', default: '500000' },
    'warm-up': { type: 'string' },
    batch: { type: 'string', default: '100' },
    json: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
});
const [nodes, messages, batch] = [Number(values.nodes), Number(values.messages), Number(values.batch)];

type Counter = 'thread_us' | 'process_us' | 'log_bytes' | 'syncs';

/** The store runs on a node's main thread. */
async function threadUs({ pid }: Pick<ServeProcess, 'pid'>): Promise<number> {
  return Number.parseInt(await readFile(`/proc/${pid}/task/${pid}/schedstat`, 'utf8'), 10) / 1e3;
}

async function sample({ pid, url }: ServeProcess): Promise<Record<Counter | 'rss_bytes', number>> {
  const thread_us = await threadUs({ pid });
  const { cpu_s = 0, rss_bytes = 0 } = (await usageOf(pid)) ?? {};
  const metrics = await (await fetch(`${url}/metrics`)).text();
  const [, appended] = /^phxqueue_log_appended_bytes_total\S* (\d+)$/m.exec(metrics) ?? [];
  const syncs = Number(/^phxqueue_log_syncs_total\S* (\d+)$/m.exec(metrics)?.[1]);
  return { thread_us, process_us: cpu_s * 1e6, log_bytes: Number(appended), syncs, rss_bytes };
}

/** A client of the cluster. `cycle` sends one message on each key, and then receives and acknowledges them all. */
interface Load {
  cycle(queue: string, keys: readonly string[]): Promise<void>;
  close(): Promise<unknown>;
}

async function sdkLoad(cluster: ServeCluster): Promise<Load> {
  const clients = await Promise.all(cluster.urls.map((url) => connect(url, { timeoutMs: TIMEOUT_MS })));
  return {
    async cycle(name, keys) {
      const queue = clients[QUEUES.indexOf(name) % clients.length]?.queue(name, { codec: textCodec });
      await queue?.sendBatch(keys.map((key) => ({ body: BODY, key })));
      for (let left = keys.length; left > 0; ) {
        const received = (await queue?.receive({ max: left })) ?? [];
        assert(received.length > 0, 'the messages that were sent can be received');
        await Promise.all(received.map((message) => message.ack()));
        left -= received.length;
      }
    },
    close: () => Promise.all(clients.map((client) => client.close())),
  };
}

/** Each queue has one caller, and gets the same share of the messages. */
async function runLoad(load: Load, count: number): Promise<void> {
  const call = async (queue: string): Promise<void> => {
    for (let left = Math.ceil(count / QUEUES.length); left > 0; left -= batch) {
      await load.cycle(
        queue,
        Array.from({ length: Math.min(batch, left) }, (_, at) => `key-${left - at}`),
      );
    }
  };
  await Promise.all(QUEUES.map(call));
}

async function measure(stores: number): Promise<Omit<StoresRow, 'of_first'>> {
  const cluster = await ServeCluster.start({ nodes: nodes === 1 ? 0 : nodes });
  const run = async (): Promise<Omit<StoresRow, 'of_first'>> => {
    if (nodes === 1) await startFirstNode(cluster);
    for (let store = 2; store <= stores; store += 1) await addStore(cluster, nodes);
    const admin = await connect(cluster.url, { timeoutMs: TIMEOUT_MS });
    for (const [index, queue] of QUEUES.entries()) await admin.createQueue(queue, { stores: [1 + (index % stores)] });
    await admin.close();
    const load = await sdkLoad(cluster);
    // Each process compiles its own code, so each store needs the warm-up that a single store gets.
    await runLoad(load, Number(values['warm-up'] ?? stores * messages));
    const [before, began_ms] = [await Promise.all(cluster.nodes.map(sample)), performance.now()];
    await runLoad(load, messages);
    const [after, ended_ms] = [await Promise.all(cluster.nodes.map(sample)), performance.now()];
    await load.close();
    const used = (field: Counter): number[] =>
      after.map((node, index) => (node[field] - (before[index]?.[field] ?? 0)) / messages);
    const sum = (list: readonly number[]): number => list.reduce((total, each) => total + each, 0);
    const readLater = async (): Promise<number> => {
      await delay(IDLE_MS);
      return sum(await Promise.all(cluster.nodes.map(threadUs)));
    };
    const [settled_us, later_us] = [await readLater(), await readLater()];
    return {
      stores,
      idle_us: ((later_us - settled_us) * (ended_ms - began_ms)) / IDLE_MS / messages,
      messages_per_sync: nodes / sum(used('syncs')),
      busiest_thread_us: Math.max(...used('thread_us')),
      store_threads_us: sum(used('thread_us')),
      other_threads_us: sum(used('process_us')) - sum(used('thread_us')),
      log_bytes: sum(used('log_bytes')) / nodes,
      largest_rss_mib: Math.max(...after.map(({ rss_bytes }) => rss_bytes)) / 2 ** 20,
      seconds: (ended_ms - began_ms) / 1_000,
    };
  };
  return withCleanup(() => cluster.close(), run);
}

if (values.help) console.log(USAGE);
else {
  const rows: StoresRow[] = [];
  for (const stores of values.stores.split(',').map(Number)) {
    progress(`stores: ${stores}`);
    const row = await measure(stores);
    rows.push({ of_first: row.busiest_thread_us / (rows[0] ?? row).busiest_thread_us, ...row });
  }
  endProgress();
  printTable(
    [
      'stores',
      'µs per message: busiest store thread',
      'of the first row',
      'all store threads',
      'other threads',
      'idle part of the store threads',
      'messages per sync',
      'log bytes',
      'RSS MiB',
      'seconds',
    ],
    rows.map((row) => [
      String(row.stores),
      ...[row.busiest_thread_us, row.of_first, row.store_threads_us, row.other_threads_us].map((each) =>
        fixed(each, 2),
      ),
      fixed(row.idle_us, 2),
      fixed(row.messages_per_sync, 0),
      fixed(row.log_bytes, 0),
      fixed(row.largest_rss_mib, 0),
      fixed(row.seconds, 0),
    ]),
  );
  if (values.json !== undefined)
    await writeFile(values.json, `${JSON.stringify({ options: values, rows }, null, 2)}\n`);
}

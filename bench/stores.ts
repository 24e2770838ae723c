/**
 * `npm run bench -- stores`: the CPU time per message of a cluster with 1, 2 and 4 stores. Each cluster gets the same
 * load from the SDK. The figures are CPU times of threads, so they mean something even if the stores share cores.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { parseArgs } from 'node:util';
import { ServeCluster, type ServeProcess } from '../harness/serve_cluster.js';
import { addStore, startFirstNode } from '../harness/serve_stores.js';
import { textCodec } from '../src/ts/sdk/body.js';
import { type Client, connect } from '../src/ts/sdk/client.js';
import { withCleanup } from './common/cleanup.js';
import { endProgress, fixed, printTable, progress } from './common/output.js';
import { usageOf } from './common/usage.js';

const USAGE = `usage: npm run bench -- stores [--stores N,N,...] [--nodes N] [--messages N] [--batch N] [--json FILE]

  --stores N,N,...   the numbers of stores (1,2,4)
  --nodes N          the nodes of each store: 1, 3 or 5 (1)
  --messages N       the messages to send, receive and acknowledge, after as many for the warm-up (100000)
  --batch N          the messages in each request (1000)
  --json FILE        write the results as JSON`;

const PARTITIONS = 16;
const KEYS = 10_000;
const BODY = 'x'.repeat(100);
const CALLERS = 4;

/** The costs of one message, from its send to its ack. */
export interface StoresRow {
  readonly stores: number;
  /** The CPU time of the busiest store thread, divided by the messages of the whole cluster. */
  readonly busiest_thread_us: number;
  /** The same, relative to the first row. */
  readonly of_first: number;
  /** The CPU time of all store threads together. */
  readonly store_threads_us: number;
  /** The CPU time of all other threads of the nodes: gateways, log writers, compilers and garbage collectors. */
  readonly other_threads_us: number;
  readonly largest_rss_mib: number;
}

const { values } = parseArgs({
  options: {
    stores: { type: 'string', default: '1,2,4' },
    nodes: { type: 'string', default: '1' },
    messages: { type: 'string', default: '100000' },
    batch: { type: 'string', default: '1000' },
    json: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
});
const [nodes, messages, batch] = [Number(values.nodes), Number(values.messages), Number(values.batch)];

/** The store runs on a node's main thread. */
async function sample({ pid }: ServeProcess): Promise<{ thread_us: number; process_us: number; rss_bytes: number }> {
  const [running_ns] = (await readFile(`/proc/${pid}/task/${pid}/schedstat`, 'utf8')).split(' ');
  const { cpu_s = 0, rss_bytes = 0 } = (await usageOf(pid)) ?? {};
  return { thread_us: Number(running_ns) / 1e3, process_us: cpu_s * 1e6, rss_bytes };
}

/** Each caller sends a batch, and then receives and acknowledges as many messages. */
async function cycle(clients: readonly Client[]): Promise<void> {
  let next = 0;
  const call = async (client: Client): Promise<void> => {
    const queue = client.queue('bench', { codec: textCodec });
    while (next < messages) {
      const first = next;
      const count = Math.min(batch, messages - first);
      next += count;
      await queue.sendBatch(Array.from({ length: count }, (_, at) => ({ body: BODY, key: `${(first + at) % KEYS}` })));
      for (let left = count; left > 0; ) {
        const received = await queue.receive({ max: left, waitMs: 1_000 });
        await Promise.all(received.map((message) => message.ack()));
        left -= received.length;
      }
    }
  };
  await Promise.all(clients.map(call));
}

async function measure(stores: number): Promise<Omit<StoresRow, 'of_first'>> {
  const cluster = await ServeCluster.start({ nodes: nodes === 1 ? 0 : nodes });
  const run = async (): Promise<Omit<StoresRow, 'of_first'>> => {
    if (nodes === 1) await startFirstNode(cluster);
    for (let store = 2; store <= stores; store += 1) await addStore(cluster, nodes);
    const urls = Array.from({ length: CALLERS }, (_, caller) => cluster.node(caller % cluster.nodes.length).url);
    const clients = await Promise.all(urls.map((url) => connect(url, { timeoutMs: 120_000 })));
    await clients[0]?.createQueue('bench', { partitions: PARTITIONS });
    await cycle(clients);
    const before = await Promise.all(cluster.nodes.map(sample));
    await cycle(clients);
    const after = await Promise.all(cluster.nodes.map(sample));
    await Promise.all(clients.map((client) => client.close()));
    const used = (field: 'thread_us' | 'process_us'): number[] =>
      after.map((node, index) => (node[field] - (before[index]?.[field] ?? 0)) / messages);
    const sum = (list: readonly number[]): number => list.reduce((total, each) => total + each, 0);
    return {
      stores,
      busiest_thread_us: Math.max(...used('thread_us')),
      store_threads_us: sum(used('thread_us')),
      other_threads_us: sum(used('process_us')) - sum(used('thread_us')),
      largest_rss_mib: Math.max(...after.map(({ rss_bytes }) => rss_bytes)) / 2 ** 20,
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
      'RSS MiB',
    ],
    rows.map((row) => [
      String(row.stores),
      ...[row.busiest_thread_us, row.of_first, row.store_threads_us, row.other_threads_us].map((each) =>
        fixed(each, 2),
      ),
      fixed(row.largest_rss_mib, 0),
    ]),
  );
  if (values.json !== undefined)
    await writeFile(values.json, `${JSON.stringify({ options: values, rows }, null, 2)}\n`);
}

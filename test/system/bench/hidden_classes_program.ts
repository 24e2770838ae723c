/**
 * Passes items one at a time through a cluster of the kind that its argument names. For each process, including this
 * one, it prints the places in the code that created a V8 hidden class for most items. It must run with V8's
 * `--log-maps`, in the folder that receives the V8 logs.
 */
import { EventEmitter, once } from 'node:events';
import { readdir, readFile } from 'node:fs/promises';
import { PIPELINE_SPEC, Pipeline } from '../../../bench/common/pipeline.js';
import { withCluster } from '../../../bench/common/servers.js';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { connect } from '../../../src/ts/index.js';

const ITEMS = 600;
const node_args = process.execArgv;
const is_numbered = process.argv[2] === 'numbered';

/** Passes the items, and resolves to the log of each process so far. */
async function logsAfter(pass: () => Promise<unknown>): Promise<string[]> {
  for (let item = 0; item < ITEMS; item += 1) await pass();
  return Promise.all((await readdir('.')).sort().map((name) => readFile(name, 'latin1')));
}

/** Each place is counted alone, because the sum includes periodic work, of which a slow machine has more per item. */
function frequentPlaces(log: string): string[] {
  const counts = new Map<string, number>();
  for (const [, line, column, name] of log.matchAll(/^map,Transition,(?:[^,]*,){4}(\d+),(\d+),[^,]*,(.*)/gm)) {
    // Node.js 20 creates classes for the symbols of each AbortSignal, and a receive from several partitions needs one.
    if (!is_numbered && name?.startsWith('symbol(')) continue;
    const place = `${name} at ${line}:${column}`;
    counts.set(place, (counts.get(place) ?? 0) + 1);
  }
  return [...counts].flatMap(([place, count]) => (count > ITEMS * 0.75 ? `${place}, ${count} times` : []));
}

async function report(pass: () => Promise<unknown>): Promise<void> {
  const warm = await logsAfter(pass);
  const logs = await logsAfter(pass);
  console.log(JSON.stringify(logs.map((log, at) => frequentPlaces(log.slice(warm[at]?.length)))));
}

if (is_numbered) {
  // A long lease prevents a master change, which would run code for the first time and create hidden classes.
  await withCluster({ node_args, queues: 2, lease_ms: 5_000, ...PIPELINE_SPEC }, async (cluster) => {
    const pipeline = await Pipeline.open(cluster, 100);
    await report(() => pipeline.pass()).finally(() => pipeline.close());
  });
} else {
  const cluster = await ServeCluster.start({ node_args, nodes: 3 });
  try {
    const client = await connect(cluster.url);
    // With several partitions, the gateway calls both its own store and the others.
    const queue = await client.createQueue('orders', { partitions: 3 });
    const events = new EventEmitter();
    queue.work(() => void events.emit('handled'));
    await report(() => Promise.all([once(events, 'handled'), queue.send('order')])).finally(() => client.close());
  } finally {
    await cluster.close();
  }
}

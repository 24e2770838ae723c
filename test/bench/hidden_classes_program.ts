/**
 * Passes items through three stores one at a time, and prints the hidden classes that V8 created per item in each
 * process, including this one. It must run with V8's `--log-maps`, in the folder that receives the V8 logs.
 */
import { readdir, readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { PIPELINE_SPEC, Pipeline } from '../../bench/common/pipeline.js';
import { withCluster } from '../../bench/common/servers.js';

const ITEMS = 600;

async function passItems(pipeline: Pipeline): Promise<void> {
  for (let item = 0; item < ITEMS; item += 1) await pipeline.pass();
}

/** Resolves to the number of hidden classes that each process has created since it started. */
async function countClasses(): Promise<number[]> {
  const logs = await Promise.all((await readdir('.')).sort().map((name) => readFile(name, 'latin1')));
  return logs.map((log) => log.match(/^map-create,/gm)?.length ?? 0);
}

// A long lease prevents a master change, which would run code for the first time and create hidden classes.
const shape = { queues: 2, lease_ms: 5_000 };
await withCluster({ node_args: process.execArgv, ...shape, ...PIPELINE_SPEC }, async (cluster) => {
  const pipeline = await Pipeline.open(cluster, 100);
  try {
    await passItems(pipeline);
    const warm = await countClasses();
    const started_ms = performance.now();
    await passItems(pipeline);
    const busy_ms = performance.now() - started_ms;
    const busy = await countClasses();
    // Periodic work creates classes too, and a slow machine has more of it per item. An equally long idle time measures it.
    await delay(busy_ms);
    const idle = await countClasses();
    const per_item = busy.map((classes, at) => {
      const periodic = (idle[at] ?? 0) - classes;
      return (classes - (warm[at] ?? 0) - periodic) / ITEMS;
    });
    console.log(per_item.join(' '));
  } finally {
    await pipeline.close();
  }
});

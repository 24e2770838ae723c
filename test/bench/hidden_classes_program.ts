/**
 * Passes items through three stores one at a time, and prints the hidden classes that V8 created per item in each
 * process, including this one. It must run with V8's `--log-maps`, in the folder that receives the V8 logs.
 */
import { readdir, readFile } from 'node:fs/promises';
import { PIPELINE_SPEC, Pipeline } from '../../bench/common/pipeline.js';
import { withCluster } from '../../bench/common/servers.js';

const ITEMS = 600;

/** Passes items, and resolves to the number of hidden classes that each process has created since it started. */
async function classesAfterItems(pipeline: Pipeline): Promise<number[]> {
  for (let item = 0; item < ITEMS; item += 1) await pipeline.pass();
  const logs = await Promise.all((await readdir('.')).sort().map((name) => readFile(name, 'latin1')));
  return logs.map((log) => log.match(/^map-create,/gm)?.length ?? 0);
}

// A long lease prevents a master change, which would run code for the first time and create hidden classes.
const shape = { queues: 2, lease_ms: 5_000 };
await withCluster({ node_args: process.execArgv, ...shape, ...PIPELINE_SPEC }, async (cluster) => {
  const pipeline = await Pipeline.open(cluster, 100);
  try {
    const warm = await classesAfterItems(pipeline);
    const later = await classesAfterItems(pipeline);
    console.log(later.map((classes, at) => (classes - (warm[at] ?? 0)) / ITEMS).join(' '));
  } finally {
    await pipeline.close();
  }
});

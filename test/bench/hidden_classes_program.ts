/**
 * Passes items through three stores one at a time, and prints for each process, this one too, how many hidden classes
 * V8 made for an item. It is run with the options that make V8 log them, in the folder of these logs.
 */
import { readdir, readFile } from 'node:fs/promises';
import { PIPELINE_SHAPE, Pipeline } from '../../bench/common/pipeline.js';
import { withCluster } from '../../bench/common/servers.js';

const ITEMS = 600;

/** Passes items; resolves to the hidden classes that each process has made since its start. */
async function classesAfterItems(pipeline: Pipeline): Promise<number[]> {
  for (let item = 0; item < ITEMS; item += 1) await pipeline.pass();
  const logs = await Promise.all((await readdir('.')).sort().map((name) => readFile(name, 'latin1')));
  return logs.map((log) => log.match(/^map-create,/gm)?.length ?? 0);
}

// With a long lease: a new master would run code for the first time.
const shape = { queues: 2, lease_ms: 5_000 };
await withCluster({ node_args: process.execArgv, ...shape, ...PIPELINE_SHAPE }, async (cluster) => {
  const pipeline = await Pipeline.open(cluster, 100);
  try {
    const warm = await classesAfterItems(pipeline);
    const later = await classesAfterItems(pipeline);
    console.log(later.map((classes, at) => (classes - (warm[at] ?? 0)) / ITEMS).join(' '));
  } finally {
    await pipeline.close();
  }
});

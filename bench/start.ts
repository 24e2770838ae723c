/**
 * `npm run bench -- start`: the CPU time of a new single node until it is ready, and its memory when it is idle. With
 * `--checkout`, the nodes of two checkouts alternate.
 */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { ServeCluster, type ServeProcess } from '../harness/serve_cluster.js';
import { assert } from '../src/ts/errors.js';
import { withCleanup } from './common/cleanup.js';
import type { Options } from './common/options.js';
import { readOptions } from './common/report.js';
import { OWN_CHECKOUT } from './common/serve.js';
import { usageOf } from './common/usage.js';
import { median, medianRatio } from './storage/medians.js';

const MIB = 1024 * 1024;

async function startNode(cluster: ServeCluster, checkout: string): Promise<ServeProcess> {
  const node = await cluster.newNode();
  node.program = join(checkout, 'bin/phxqueue');
  await node.start().ready();
  return node;
}

async function costOf({ pid }: ServeProcess): Promise<{ cpu_s: number; rss_mib: number }> {
  const usage = await usageOf(pid);
  assert(usage !== null, 'the node must be running, on a system with /proc');
  return { cpu_s: usage.cpu_s, rss_mib: usage.rss_bytes / MIB };
}

async function measureStarts(cluster: ServeCluster, checkouts: readonly string[], rounds: number): Promise<void> {
  const sides = checkouts.map((checkout) => ({ checkout, cpu_s: [] as number[], rss_mib: [] as number[] }));
  for (let round = 0; round < rounds; round += 1) {
    for (const side of round % 2 === 0 ? sides : sides.toReversed()) {
      const node = await startNode(cluster, side.checkout);
      const { cpu_s, rss_mib } = await costOf(node);
      side.cpu_s.push(cpu_s);
      side.rss_mib.push(rss_mib);
      await node.kill();
    }
  }
  console.log(`when ready, medians of ${rounds} rounds`);
  for (const { checkout, cpu_s, rss_mib } of sides) {
    console.log(`  ${median(cpu_s).toFixed(2)} s of CPU time, ${median(rss_mib).toFixed(1)} MiB: ${checkout}`);
  }
  const [own, other] = sides;
  if (own && other) console.log(`  cpu_of_checkout ${medianRatio(own.cpu_s, other.cpu_s).toFixed(2)}`);
}

async function measureIdle(cluster: ServeCluster, checkouts: readonly string[], seconds: number): Promise<void> {
  const nodes = new Map<string, ServeProcess>();
  for (const checkout of checkouts) nodes.set(checkout, await startNode(cluster, checkout));
  await delay(seconds * 1_000);
  console.log(`after ${seconds} s without requests, one node each`);
  for (const [checkout, node] of nodes) console.log(`  ${(await costOf(node)).rss_mib.toFixed(1)} MiB: ${checkout}`);
}

async function measure(cluster: ServeCluster, options: Options): Promise<void> {
  const other = options.text('checkout');
  const checkouts = other === null ? [OWN_CHECKOUT] : [OWN_CHECKOUT, other];
  console.log(`node ${process.version}`);
  await measureStarts(cluster, checkouts, options.number('rounds'));
  await measureIdle(cluster, checkouts, options.number('seconds'));
}

const about = 'Starts single nodes on empty data folders, and then leaves one idle for --seconds.';
// V8 takes about half a minute to return the young generation of an idle process.
const options = readOptions({ subject: 'start', about, options: { rounds: '9', seconds: '60', checkout: '' } });
if (options !== null) {
  const cluster = await ServeCluster.start({ nodes: 0 });
  await withCleanup(
    () => cluster.close(),
    () => measure(cluster, options),
  );
}

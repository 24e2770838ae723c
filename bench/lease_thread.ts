/**
 * `npm run bench -- lease-thread`: what the SDK's lease thread costs in throughput and in memory.
 * docs/internals/benchmarks.md describes the method.
 */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { ServeCluster } from '../harness/serve_cluster.js';
import { connect, type Queue } from '../src/ts/client.js';
import { withCleanup } from './common/cleanup.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { WITHIN_MS } from './common/queues.js';
import { measureParts, runSubject } from './common/report.js';
import { NO_COST, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const CONCURRENCY = 1_000;
const BODY = '.'.repeat(100);
const MEMORY_PROGRAM = fileURLToPath(new URL('lease_thread/memory_program.js', import.meta.url));
const MEMORY_ROUNDS_MAX = 8;

type Memory = Readonly<Record<'idle_mib' | 'blocked_mib', number>>;

/** Sends and handles messages, and returns their rate. */
async function measureRound(queue: Queue<string>, total: number, leaseThread: boolean): Promise<number> {
  const began_ms = performance.now();
  let left = total;
  let finish = (): void => undefined;
  const handled = new Promise<void>((resolve) => {
    finish = resolve;
  });
  const worker = queue.work(() => (--left === 0 ? finish() : undefined), { concurrency: CONCURRENCY, leaseThread });
  for (let sent = 0; sent < total; sent += CONCURRENCY)
    await Promise.all(Array.from({ length: Math.min(CONCURRENCY, total - sent) }, () => queue.send(BODY)));
  await handled;
  await worker.close();
  return (1_000 * total) / (performance.now() - began_ms);
}

/** Returns what the thread adds to a fresh process. */
async function measureMemory(url: string, rounds: number): Promise<Memory> {
  const run = async (thread: boolean): Promise<Memory> => {
    const args = [MEMORY_PROGRAM, url, String(thread)];
    return JSON.parse((await promisify(execFile)(process.execPath, args, { timeout: WITHIN_MS })).stdout);
  };
  const pairs: [Memory, Memory][] = [];
  while (pairs.length < rounds) pairs.push([await run(true), await run(false)]);
  // Equal processes differ by about as much as the thread needs, so the smallest of each kind count.
  const added = (name: keyof Memory): number =>
    Math.min(...pairs.map(([thread]) => thread[name])) - Math.min(...pairs.map(([, plain]) => plain[name]));
  return { idle_mib: added('idle_mib'), blocked_mib: added('blocked_mib') };
}

async function measureCycle(options: Options, engine: Engine): Promise<Row[]> {
  progress(`lease-thread: ${engine}`);
  const [total, rounds] = [options.number('items'), options.number('rounds')];
  const cluster = await ServeCluster.start({ nodes: 1, args: ['--engine', engine] });
  const run = async (): Promise<Row[]> => {
    const client = await connect(cluster.url);
    const queue = await client.createQueue<string>('jobs');
    const [rates, ratios]: [number[], number[]] = [[], []];
    // The first rounds warm up the node and the client.
    for (const thread of [true, false, true, false]) await measureRound(queue, total, thread);
    for (let round = 0; round < rounds; round += 1) {
      const is_first = round % 2 === 0;
      const [first, second] = [await measureRound(queue, total, is_first), await measureRound(queue, total, !is_first)];
      rates.push(is_first ? first : second);
      ratios.push(is_first ? first / second : second / first);
    }
    await client.close();
    const memory = await measureMemory(cluster.url, Math.min(rounds, MEMORY_ROUNDS_MAX));
    const details = { of_plain: median(ratios), ...memory };
    const about = {
      subject: 'lease-thread',
      engine,
      case: 'cycle',
      payload_bytes: BODY.length,
      concurrency: CONCURRENCY,
    };
    return [{ ...about, items_per_s: median(rates), failed: 0, ...latenciesOf([]), ...NO_COST, details }];
  };
  return withCleanup(() => cluster.close(), run);
}

await runSubject(
  {
    subject: 'lease-thread',
    about: 'Compares workers with and without the lease thread, in rounds of --items messages on one serve node.',
    options: { engine: 'native', only: 'cycle', items: '30000', rounds: '30' },
    parts: ['cycle'],
  },
  (options) => measureParts(options, { cycle: measureCycle }),
);

/** Measures how the restart of a `phxqueue serve` node after `kill -9` depends on the backlog of a named queue. */
import { ServeCluster, type ServeProcess } from '../../harness/serve_cluster.js';
import { assert } from '../../src/ts/errors.js';
import { nativeAvailable } from '../../src/ts/wal/open.js';
import type { Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { peakRssBytes } from '../common/usage.js';

const BATCH = 1_000;
const PAYLOAD_BYTES = 100;
/** The large backlog is this many times the small one. */
const GROWTH = 10;
const RESTARTS = 3;
const MIB = 1024 * 1024;

/** Returns one row, with the median restart times of a small and a large backlog, their ratio, and the memory. */
export async function measureBacklog(options: Options): Promise<Row[]> {
  const messages = options.number('backlog');
  const cluster = await ServeCluster.start({ nodes: 0 });
  try {
    const nodes = [await cluster.newNode(), await cluster.newNode()] as const;
    await fillAndKill(nodes[0], messages / GROWTH);
    const peak_rss_mib = await fillAndKill(nodes[1], messages);
    let restart_peak_rss_mib = 0;
    const times_s: [number[], number[]] = [[], []];
    // The nodes take turns, so that both meet the same load on the machine.
    for (let round = 0; round < RESTARTS; round += 1) {
      for (const index of [0, 1] as const) {
        times_s[index].push(await restart(nodes[index]));
        restart_peak_rss_mib = Math.max(restart_peak_rss_mib, await killAfterPeak(nodes[index]));
      }
    }
    const [small_s = 0, large_s = 0] = times_s.map((each) => each.sort((a, b) => a - b)[RESTARTS >> 1]);
    const about = { subject: 'recovery', case: 'restart with a backlog', payload_bytes: PAYLOAD_BYTES, concurrency: 0 };
    const times = { ready_s: large_s, ready_with_a_tenth_s: small_s, ratio: large_s / small_s };
    const details = { messages, ...times, peak_rss_mib, restart_peak_rss_mib };
    const engine = nativeAvailable().available ? 'native' : 'portable';
    return [{ engine, ...about, ...NO_LATENCIES, ...NO_COST, items_per_s: messages / large_s, failed: 0, details }];
  } finally {
    await cluster.close();
  }
}

/** Sends without a pause, and kills the node right after the last send. Returns its peak memory in MiB. */
async function fillAndKill(node: ServeProcess, messages: number): Promise<number> {
  progress(`recovery: a backlog of ${whole(messages)} messages`);
  await node.start().ready();
  await call(node, 'PUT', '', '{}');
  const batch = JSON.stringify({ messages: Array(BATCH).fill({ body: 'x'.repeat(PAYLOAD_BYTES) }) });
  for (let sent = 0; sent < messages; sent += BATCH) await call(node, 'POST', '/messages', batch);
  return killAfterPeak(node);
}

/** Kills the node, and returns the most memory that it has had, in MiB. */
async function killAfterPeak(node: ServeProcess): Promise<number> {
  const peak_mib = (await peakRssBytes(node.pid)) / MIB;
  await node.kill();
  return peak_mib;
}

/** Returns the seconds from the start of the process until it has delivered a message. */
async function restart(node: ServeProcess): Promise<number> {
  const began_ms = performance.now();
  await node.start().ready();
  await call(node, 'POST', '/receive', '{}');
  return (performance.now() - began_ms) / 1_000;
}

async function call({ url }: ServeProcess, method: string, path: string, body: string): Promise<void> {
  const response = await fetch(`${url}/v1/queues/backlog${path}`, { method, body });
  const text = await response.text();
  assert(response.ok && !text.includes('"error"'), `${method} ${path} must succeed`);
}

/**
 * `npm run bench -- sites`: the effect of network latency between replicas. Relays delay the traffic between three
 * local replicas by half a round trip in each direction. For each round-trip time, it measures the throughput with many
 * enqueues in flight and the latency of a single enqueue.
 */
import { writeFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { LocalCluster } from '../harness/local_cluster.js';
import { Producer } from '../src/ts/producer/producer.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import { forward, relayPeers } from './common/relays.js';

const USAGE = `usage: npm run bench -- sites [--round-trips MS,MS,...] [--seconds S] [--window N] [--json FILE]

  --round-trips MS,...   round-trip times between the replicas (0,2,30,150)
  --seconds S            duration of each measurement (5)
  --window N             enqueues in flight (2000)
  --json FILE            write the results as JSON`;

const TOPIC_ID = 1000;
const LEASE_MS = 3_000;
const SINGLE_ENQUEUES = 20;
const KEYS = 1_000;

const { values } = parseArgs({
  options: {
    'round-trips': { type: 'string', default: '0,2,30,150' },
    seconds: { type: 'string', default: '5' },
    window: { type: 'string', default: '2000' },
    json: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
});

interface Metrics {
  readonly round_trip_ms: number;
  readonly items_per_s: number;
  readonly single_p50_ms: number;
}

function measure(round_trip_ms: number, seconds: number, window: number): Promise<Metrics> {
  return withFolder(async (folder) => {
    const cluster = await LocalCluster.prepare({ folder, consumers: 0, lease_ms: LEASE_MS });
    const relays = await relayPeers(cluster, 'store', (caller, callee) => forward(caller, callee, round_trip_ms / 2));
    const end = async (): Promise<void> => {
      await cluster.stop();
      for (const server of relays) server.close();
    };
    return withCleanup(end, () => measureCluster(cluster, { round_trip_ms, seconds, window }));
  });
}

async function measureCluster(
  cluster: LocalCluster,
  { round_trip_ms, seconds, window }: Readonly<Record<'round_trip_ms' | 'seconds' | 'window', number>>,
): Promise<Metrics> {
  await cluster.start();
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  let next = 0;
  const enqueue = async (): Promise<void> => {
    next += 1;
    const uin = BigInt(next % KEYS) + 1n;
    await producer.enqueue({ topic_id: TOPIC_ID, pub_id: 1, handle_id: 1, uin, buffer: Buffer.alloc(100) });
  };
  const single_ms: number[] = [];
  for (let count = 0; count < SINGLE_ENQUEUES; count += 1) {
    const began_ms = performance.now();
    await enqueue();
    single_ms.push(performance.now() - began_ms);
  }
  let acknowledged = 0;
  let over = false;
  const loop = async (): Promise<void> => {
    while (!over) {
      await enqueue();
      acknowledged += 1;
    }
  };
  const running = Promise.all(Array.from({ length: window }, loop));
  await delay(1_000);
  const before = acknowledged;
  await delay(1_000 * seconds);
  const items_per_s = Math.round((acknowledged - before) / seconds);
  over = true;
  await running;
  await producer.close();
  const single_p50_ms = single_ms.sort((a, b) => a - b)[SINGLE_ENQUEUES / 2] ?? Number.NaN;
  return { round_trip_ms, items_per_s, single_p50_ms };
}

async function main(): Promise<void> {
  const all: Metrics[] = [];
  console.log('round trip   items/s   one at a time, p50');
  for (const round_trip of values['round-trips'].split(',')) {
    const metrics = await measure(Number(round_trip), Number(values.seconds), Number(values.window));
    all.push(metrics);
    const { round_trip_ms, items_per_s, single_p50_ms } = metrics;
    console.log(
      `${`${round_trip_ms} ms`.padEnd(10)} ${String(items_per_s).padStart(9)}   ${single_p50_ms.toFixed(1)} ms`,
    );
  }
  if (values.json !== undefined) await writeFile(values.json, `${JSON.stringify(all, null, 2)}\n`);
}

if (values.help) console.log(USAGE);
else await main();

/**
 * `npm run bench -- idempotent`: the cost of deduplication. Producers with and without sequence numbers alternate on
 * the same three replicas, so that machine noise affects both. The result is the median of the rounds.
 */
import { parseArgs } from 'node:util';
import type { LocalCluster } from '../harness/local_cluster.js';
import { Producer } from '../src/ts/producer/producer.js';
import { type CallStats, measureClosedLoop } from './common/calls.js';
import { fixed, printTable, progress, whole } from './common/output.js';
import { watchedStores, withCluster } from './common/servers.js';

const USAGE = `usage: npm run bench -- idempotent [--rounds N] [--seconds S]

  --rounds N    rounds with and without sequence numbers (6)
  --seconds S   duration of a round (1.2)`;

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '6' },
    seconds: { type: 'string', default: '1.2' },
    help: { type: 'boolean', default: false },
  },
});

const CASES = [
  { name: '100 items in flight', callers: 100 },
  { name: '1,000 items in flight', callers: 1_000 },
];
const PAYLOAD = Buffer.alloc(100, 'a');

type Case = (typeof CASES)[number];

async function enqueue(cluster: LocalCluster, { callers }: Case, idempotent: boolean): Promise<CallStats> {
  const producer = await Producer.open({ global_config_path: cluster.global_config_path, idempotent });
  try {
    return await measureClosedLoop({
      callers,
      seconds: Number(values.seconds),
      items: 1,
      payload_bytes: PAYLOAD.length,
      servers: watchedStores(cluster),
      call: async (caller) => {
        await producer.enqueue({ pub_id: 1, handle_id: 1, uin: BigInt(caller + 1), buffer: PAYLOAD });
        return true;
      },
    });
  } finally {
    await producer.close();
  }
}

function median(metrics: readonly CallStats[], of: (one: CallStats) => number): number {
  return metrics.map(of).sort((a, b) => a - b)[Math.floor(metrics.length / 2)] ?? Number.NaN;
}

/** Returns items per second, and the CPU microseconds per item of the stores and of the producer. */
function summary(metrics: readonly CallStats[]): readonly number[] {
  return [
    median(metrics, ({ items_per_s }) => items_per_s),
    median(metrics, ({ store_cpu_s_per_million }) => store_cpu_s_per_million ?? Number.NaN),
    median(metrics, ({ client_cpu_s_per_million }) => client_cpu_s_per_million ?? Number.NaN),
  ];
}

async function main(): Promise<void> {
  const rows = await withCluster({}, async (cluster) => {
    const result: string[][] = [];
    for (const each of CASES) {
      const [without, numbered]: [CallStats[], CallStats[]] = [[], []];
      for (let round = 0; round < Number(values.rounds); round += 1) {
        progress(`${each.name}: round ${round + 1}`);
        // Alternate the order, because the second run of a round may meet different conditions.
        const order = round % 2 === 0 ? [false, true] : [true, false];
        for (const idempotent of order) {
          (idempotent ? numbered : without).push(await enqueue(cluster, each, idempotent));
        }
      }
      const [before, after] = [summary(without), summary(numbered)];
      const percent = after.map((value, i) => `${fixed(100 * (value / (before[i] ?? Number.NaN) - 1), 1)} %`);
      result.push([`${each.name}: without`, ...before.map(whole)], ['  with sequences', ...after.map(whole)]);
      result.push(['  difference', ...percent]);
    }
    return result;
  });
  printTable(['', 'items/s', 'CPU of the stores, µs per item', 'CPU of the producer'], rows);
}

if (values.help) console.log(USAGE);
else await main();

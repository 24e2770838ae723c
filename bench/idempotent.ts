/**
 * `npm run bench -- idempotent`: what it costs that stores take each item once. Producers with and without sequences enqueue by turns
 * to the same 3 stores, so that whatever else the machine does meets both; told is the median of the rounds.
 */
import { parseArgs } from 'node:util';
import type { LocalCluster } from '../harness/local_cluster.js';
import { Producer } from '../src/ts/producer/producer.js';
import { type CallFigures, closedCalls } from './common/calls.js';
import { watchedStores, withCluster } from './common/servers.js';
import { fixed, printTable, progress, whole } from './storage/report.js';

const USAGE = `usage: npm run bench -- idempotent [--rounds N] [--seconds S]

  --rounds N    of each kind (6)
  --seconds S   how long one is measured (1.2)`;

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '6' },
    seconds: { type: 'string', default: '1.2' },
    help: { type: 'boolean', default: false },
  },
});

const CASES = [
  { name: '100 items under way', callers: 100 },
  { name: '1,000 items under way', callers: 1_000 },
];
const PAYLOAD = Buffer.alloc(100, 'a');

type Case = (typeof CASES)[number];

async function enqueue(cluster: LocalCluster, { callers }: Case, idempotent: boolean): Promise<CallFigures> {
  const producer = await Producer.open({ global_config_path: cluster.global_config_path, idempotent });
  try {
    return await closedCalls({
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

function median(figures: readonly CallFigures[], of: (one: CallFigures) => number): number {
  return figures.map(of).sort((a, b) => a - b)[Math.floor(figures.length / 2)] ?? Number.NaN;
}

/** Items a second, and microseconds of processor time for each, of the stores and of the producer. */
function summary(figures: readonly CallFigures[]): readonly number[] {
  return [
    median(figures, ({ items_per_s }) => items_per_s),
    median(figures, ({ store_cpu_s_per_million }) => store_cpu_s_per_million ?? Number.NaN),
    median(figures, ({ client_cpu_s_per_million }) => client_cpu_s_per_million ?? Number.NaN),
  ];
}

async function main(): Promise<void> {
  const rows = await withCluster({}, async (cluster) => {
    const told: string[][] = [];
    for (const each of CASES) {
      const [without, numbered]: [CallFigures[], CallFigures[]] = [[], []];
      for (let round = 0; round < Number(values.rounds); round += 1) {
        progress(`${each.name}: round ${round + 1}`);
        // Who comes second may find other conditions.
        const order = round % 2 === 0 ? [false, true] : [true, false];
        for (const idempotent of order) {
          (idempotent ? numbered : without).push(await enqueue(cluster, each, idempotent));
        }
      }
      const [before, after] = [summary(without), summary(numbered)];
      const percent = after.map((value, i) => `${fixed(100 * (value / (before[i] ?? Number.NaN) - 1), 1)} %`);
      told.push([`${each.name}: without`, ...before.map(whole)], ['  with sequences', ...after.map(whole)]);
      told.push(['  difference', ...percent]);
    }
    return told;
  });
  printTable(['', 'items/s', 'CPU of the stores, µs an item', 'CPU of the producer'], rows);
}

if (values.help) console.log(USAGE);
else await main();

/**
 * `npm run bench -- clients`: the whole cycle through the Python client, beside that through the Node SDK. Each client
 * runs the same loop in a process of its own, and they take turns on one cluster. It needs `node scripts/python.mjs`.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { HAS_PYTHON, PYTHON } from '../harness/python.js';
import { ServeCluster } from '../harness/serve_cluster.js';
import { withCleanup } from './common/cleanup.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const CLIENTS = {
  'Node SDK, stream': [process.execPath, 'dist/bench/clients/cycle.js', 'stream'],
  'Node SDK, HTTP': [process.execPath, 'dist/bench/clients/cycle.js', 'http'],
  'Python, asyncio': [PYTHON, 'bench/clients/cycle.py', 'asyncio'],
  'Python, threads': [PYTHON, 'bench/clients/cycle.py', 'threads'],
};

/** What the programs in bench/clients/ print about the time after their warm-up. */
export interface Round {
  readonly messages: number;
  readonly seconds: number;
  readonly cpu_s: number;
  /** The number of send requests, if the program counts them. */
  readonly sends?: number;
}

async function measure(options: Options, engine: Engine, url: string, concurrency: number): Promise<Row[]> {
  const payload_bytes = options.number('size');
  const load = [url, concurrency, payload_bytes, options.number('warm-up'), options.number('seconds')].map(String);
  const clients = Object.entries(CLIENTS).map(([system, command]) => ({ system, command, rounds: [] as Round[] }));
  for (let round = 1; round <= options.number('rounds'); round += 1) {
    for (const { system, command, rounds } of clients) {
      progress(`clients: ${engine}, ${system}, ${concurrency} in flight, round ${round}`);
      const [program = '', ...args] = command;
      rounds.push(JSON.parse((await promisify(execFile)(program, [...args, ...load])).stdout));
    }
  }
  return clients.map(({ system, rounds }) => ({
    ...{ subject: 'clients', engine, case: 'whole cycle', system, payload_bytes, concurrency, failed: 0 },
    ...NO_LATENCIES,
    ...NO_COST,
    items_per_s: median(rounds.map(({ messages, seconds }) => messages / seconds)),
    client_cpu_s_per_million: median(rounds.map(({ messages, cpu_s }) => (1e6 * cpu_s) / messages)),
    ...(rounds[0]?.sends !== undefined && {
      details: { messages_per_send_request: median(rounds.map(({ messages, sends = 1 }) => messages / sends)) },
    }),
  }));
}

await runSubject(
  {
    subject: 'clients',
    about: 'Compares the whole cycle of the Python client with that of the Node SDK, on three serve nodes.',
    options: { engine: 'native', size: '100', concurrency: '1000,50', seconds: '3', 'warm-up': '1.5', rounds: '3' },
  },
  async (options) => {
    if (!HAS_PYTHON) throw new Error('the Python client is not installed: run node scripts/python.mjs');
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const cluster = await ServeCluster.start({ nodes: 3, args: ['--engine', engine] });
      const run = async (): Promise<void> => {
        for (const each of options.numbers('concurrency'))
          rows.push(...(await measure(options, engine, cluster.url, each)));
      };
      await withCleanup(() => cluster.close(), run);
    }
    return rows;
  },
);

/**
 * `npm run bench -- clients`: the whole cycle through each client and API, also beside another checkout. Each client
 * runs in a process of its own, and they take turns. Python needs `node scripts/python.mjs`.
 */
import { execFile } from 'node:child_process';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { HAS_PYTHON, PYTHON } from '../harness/python.js';
import type { Round } from './clients/round.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { OWN_CHECKOUT, withServeCluster } from './common/serve.js';
import { median, medianRatio } from './storage/medians.js';

/** This program uses no code of a checkout, so the same one measures both. */
const REQUESTS = join(OWN_CHECKOUT, 'dist/bench/clients/requests.js');
/** PYTHONPATH chooses the checkout whose client this program measures. */
const PYTHON_CYCLE = join(OWN_CHECKOUT, 'bench/clients/cycle.py');
const CLIENTS = [
  { part: 'sdk', system: 'Node SDK, stream', command: [process.execPath, 'dist/bench/clients/cycle.js', 'stream'] },
  { part: 'sdk-http', system: 'Node SDK, HTTP', command: [process.execPath, 'dist/bench/clients/cycle.js', 'http'] },
  { part: 'http', system: 'HTTP API', command: [process.execPath, REQUESTS, 'http'] },
  { part: 'sqs', system: 'SQS API', command: [process.execPath, REQUESTS, 'sqs'] },
  { part: 'asyncio', system: 'Python, asyncio', command: [PYTHON, PYTHON_CYCLE, 'asyncio'] },
  { part: 'threads', system: 'Python, threads', command: [PYTHON, PYTHON_CYCLE, 'threads'] },
];
const PARTS = CLIENTS.map(({ part }) => part);

/** A checkout, and the URL of its cluster. */
interface Build {
  readonly checkout: string;
  readonly url: string;
}

async function runRound(options: Options, [program = '', ...args]: string[], build: Build, concurrency: number) {
  const load = [build.url, concurrency, options.number('size'), options.number('warm-up'), options.number('seconds')];
  const env = { ...process.env, PYTHONPATH: join(build.checkout, 'clients/python/src') };
  const { stdout } = await promisify(execFile)(program, [...args, ...load.map(String)], { cwd: build.checkout, env });
  return stdout;
}

async function measure(options: Options, engine: Engine, builds: Build[], concurrency: number): Promise<Row[]> {
  const clients = CLIENTS.filter(({ part }) => options.runs(part)).map((client) => {
    return { runs: builds.map((build) => ({ build, rounds: [] as Round[] })), ...client };
  });
  for (let round = 1; round <= options.number('rounds'); round += 1) {
    for (const { system, command, runs } of clients) {
      progress(`clients: ${engine}, ${system}, ${concurrency} in flight, round ${round}`);
      for (const { build, rounds } of round % 2 === 0 ? runs : runs.toReversed())
        rounds.push(JSON.parse(await runRound(options, command, build, concurrency)));
    }
  }
  const payload_bytes = options.number('size');
  const ratesOf = (rounds: Round[]): number[] => rounds.map(({ messages, seconds }) => messages / seconds);
  const costsOf = (rounds: Round[]): number[] => rounds.map(({ messages, cpu_s }) => (1e6 * cpu_s) / messages);
  return clients.map(({ system, runs }) => {
    const [rounds = [], other] = runs.map((run) => run.rounds);
    const details = {
      ...(other && {
        of_checkout: medianRatio(ratesOf(rounds), ratesOf(other)),
        client_cpu_of_checkout: medianRatio(costsOf(rounds), costsOf(other)),
      }),
      ...(rounds[0]?.sends !== undefined && {
        messages_per_send_request: median(rounds.map(({ messages, sends = 1 }) => messages / sends)),
      }),
    };
    return {
      ...{ subject: 'clients', engine, case: 'whole cycle', system, payload_bytes, concurrency, failed: 0 },
      ...NO_LATENCIES,
      ...NO_COST,
      items_per_s: median(ratesOf(rounds)),
      client_cpu_s_per_million: median(costsOf(rounds)),
      ...(Object.keys(details).length > 0 && { details }),
    };
  });
}

await runSubject(
  {
    subject: 'clients',
    about: 'Measures the whole cycle of the Node SDK, the HTTP API, SQS and the Python client, on three serve nodes.',
    options: {
      ...{ engine: 'native', only: PARTS.join(), checkout: '', size: '100', concurrency: '1000,50' },
      ...{ seconds: '3', 'warm-up': '1.5', rounds: '3' },
    },
    parts: PARTS,
  },
  async (options) => {
    if (!HAS_PYTHON && CLIENTS.some(({ part, command }) => command[0] === PYTHON && options.runs(part)))
      throw new Error('the Python client is not installed: run node scripts/python.mjs');
    const rows: Row[] = [];
    const other = options.text('checkout');
    for (const engine of options.engines) {
      const run = async ([checkout, ...rest]: string[], builds: Build[]): Promise<void> => {
        if (checkout !== undefined)
          return withServeCluster({ checkout, engine }, ({ url }) => run(rest, [...builds, { checkout, url }]));
        for (const each of options.numbers('concurrency')) rows.push(...(await measure(options, engine, builds, each)));
      };
      await run(other === null ? [OWN_CHECKOUT] : [OWN_CHECKOUT, resolve(other)], []);
    }
    return rows;
  },
);

/**
 * `npm run bench -- celery`: the Python pool beside Celery on a quorum queue of RabbitMQ, with one node each.
 * Celery is installed into a temporary folder, unless CELERY_PYTHON names an interpreter that has Celery and h11.
 */
import { execFile } from 'node:child_process';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { HAS_PYTHON, PYTHON } from '../harness/python.js';
import { ServeCluster } from '../harness/serve_cluster.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { OWN_CHECKOUT } from './common/serve.js';
import { findProgram } from './peers/broker.js';
import { withRabbitNode } from './peers/rabbitmq.js';
import { median, medianRatio } from './storage/medians.js';

const PACKAGES = ['celery==5.7.0', 'h11'];
const PROCESSES = 2;
const PARTS = ['windows', 'prefetch'];
const run = promisify(execFile);

/** The settings with which the two systems are compared. */
interface Case {
  /** Follows the name of each row. */
  readonly suffix: string;
  readonly window: number;
  readonly pool_flags: readonly string[];
  readonly celery_flags: readonly string[];
}

/** Each system holds 16 messages and runs 4, in its default way: the pool in threads, and Celery in processes. */
const PREFETCH_CASE: Case = {
  suffix: ', 16 held and 4 running',
  window: 16,
  pool_flags: ['--concurrency=4', '--prefetch=12'],
  celery_flags: ['--concurrency=4', '--prefetch-multiplier=4'],
};

function windowCase(window: number): Case {
  return {
    suffix: '',
    window,
    pool_flags: [`--processes=${PROCESSES}`, `--concurrency=${window}`],
    celery_flags: [`--concurrency=${PROCESSES}`, `--prefetch-multiplier=${window}`],
  };
}

/** What rounds.py prints for each system and case. */
interface Rounds {
  readonly system: string;
  readonly case: Case;
  readonly rates: readonly number[];
  readonly latencies_ms: readonly number[];
}

/** Returns the interpreter of a new virtual environment. */
async function installCelery(folder: string): Promise<string> {
  if (!HAS_PYTHON) throw new Error('this benchmark needs Python: run node scripts/python.mjs');
  progress('celery: installing Celery');
  const python = join(folder, 'bin/python');
  await run(PYTHON, ['-m', 'venv', '--without-pip', folder]);
  await run(PYTHON, ['-m', 'pip', '--python', python, 'install', '--quiet', ...PACKAGES]);
  return python;
}

function runRounds(python: string, options: Options, urls: Readonly<Record<string, string>>): Promise<Rounds[]> {
  const [rate, windows] = [options.number('rate'), options.numbers('window').filter((window) => window > 0)];
  const counts = { items: options.number('items'), sends: Math.ceil(rate * options.number('seconds')) };
  const cases = options.runs('windows') ? windows.map(windowCase) : [];
  if (options.runs('prefetch')) cases.push(PREFETCH_CASE);
  const plan = { rounds: options.number('rounds'), rate, cases, ...counts };
  const PYTHONPATH = ['bench/celery', 'clients/python/src'].map((path) => join(OWN_CHECKOUT, path)).join(delimiter);
  return withFolder(async (cwd) => {
    progress('celery: measuring');
    const env = { ...process.env, PYTHONPATH, ...urls };
    const running = run(python, ['-m', 'rounds', JSON.stringify(plan)], { cwd, env });
    const stop = (): Promise<unknown> => {
      running.child.kill();
      return running.catch(() => undefined);
    };
    return JSON.parse((await withCleanup(stop, () => running)).stdout);
  });
}

function toRows(all: readonly Rounds[], engine: Engine): Row[] {
  return all.flatMap(({ system, case: { suffix, window }, rates, latencies_ms }, index) => {
    // The rounds of Celery follow those of the pool.
    const peer = system === 'Celery' ? undefined : all[index + 1];
    const labels = { subject: 'celery', engine, system, payload_bytes: 100, concurrency: window, failed: 0 };
    const rate = peer && { details: { rate_of_celery: medianRatio(rates, peer.rates) } };
    const latency = peer && { details: { p50_of_celery: median(latencies_ms) / median(peer.latencies_ms) } };
    return [
      { case: `empty jobs${suffix}`, items_per_s: median(rates), ...labels, ...NO_LATENCIES, ...NO_COST, ...rate },
      {
        case: `send to handler${suffix}`,
        items_per_s: null,
        ...labels,
        ...latenciesOf(latencies_ms),
        ...NO_COST,
        ...latency,
      },
    ];
  });
}

async function measure(options: Options, python: string, AMQP_URL: string): Promise<Row[]> {
  const rows: Row[] = [];
  for (const engine of options.engines) {
    const node = await ServeCluster.start({ args: ['--engine', engine] });
    const measuring = (): Promise<Rounds[]> => runRounds(python, options, { AMQP_URL, PHXQUEUE_URL: node.url });
    rows.push(...toRows(await withCleanup(() => node.close(), measuring), engine));
  }
  return rows;
}

await runSubject(
  {
    subject: 'celery',
    about: `Compares the Python pool with Celery on RabbitMQ. In the part windows, each of ${PROCESSES} processes holds --window messages.`,
    options: {
      engine: 'native',
      only: PARTS.join(),
      window: '4,64',
      items: '2000',
      rate: '50',
      seconds: '1',
      rounds: '3',
    },
    parts: PARTS,
  },
  (options) => {
    const program = findProgram('rabbitmq-server');
    if (program === undefined)
      throw new Error('this benchmark needs RabbitMQ: micromamba install -c conda-forge rabbitmq-server');
    return withFolder(async (folder) => {
      const python = process.env['CELERY_PYTHON'] ?? (await installCelery(folder));
      progress('celery: starting RabbitMQ');
      return withRabbitNode(program, (url) => measure(options, python, url));
    });
  },
);

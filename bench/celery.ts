/**
 * `npm run bench -- celery`: the Python pool beside Celery on a quorum queue of RabbitMQ, with one node each and the
 * same number of processes. Celery is installed into a temporary folder, unless CELERY_PYTHON names an interpreter
 * that has Celery and h11.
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
const run = promisify(execFile);

/** What rounds.py prints for each system and window. */
interface Rounds {
  readonly system: string;
  readonly window: number;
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
  const plan = { processes: PROCESSES, rounds: options.number('rounds'), rate, windows, ...counts };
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
  return all.flatMap(({ system, window, rates, latencies_ms }) => {
    const peer = all.find((other) => other.window === window && other.system === 'Celery' && system !== 'Celery');
    const labels = { subject: 'celery', engine, system, payload_bytes: 100, concurrency: window, failed: 0 };
    const rate = peer && { details: { rate_of_celery: medianRatio(rates, peer.rates) } };
    const latency = peer && { details: { p50_of_celery: median(latencies_ms) / median(peer.latencies_ms) } };
    return [
      { case: 'empty jobs', items_per_s: median(rates), ...labels, ...NO_LATENCIES, ...NO_COST, ...rate },
      { case: 'send to handler', items_per_s: null, ...labels, ...latenciesOf(latencies_ms), ...NO_COST, ...latency },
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
    about: `Compares the Python pool with Celery on RabbitMQ. Each of ${PROCESSES} processes holds --window messages.`,
    options: { engine: 'native', window: '4,64', items: '2000', rate: '50', seconds: '1', rounds: '3' },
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

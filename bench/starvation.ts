/**
 * `npm run bench -- starvation`: stability of leadership on an overloaded machine. Three stores and three lock servers run
 * with default settings beside busy processes. No fault is injected, so every master change is unnecessary.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type { LocalCluster } from '../harness/local_cluster.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, type Row } from './common/row.js';
import { withBusyProcesses } from './starvation/busy_processes.js';
import { KeyedLoad, PAYLOAD_BYTES, type Sdk } from './starvation/keyed_load.js';
import { MasterCounter } from './starvation/master_counter.js';

const THIS_CHECKOUT = fileURLToPath(new URL('../..', import.meta.url));

/** The servers and clients of one built checkout. */
interface Checkout {
  readonly name: string;
  readonly sdk: Sdk;
  readonly Cluster: typeof LocalCluster;
}

await runSubject(
  {
    subject: 'starvation',
    about: 'Counts master changes, failed calls and lost items while busy processes compete for the processors.',
    options: {
      engine: 'native',
      busy: '40',
      seconds: '300',
      'warm-up': '25',
      groups: '6',
      concurrency: '32',
      rounds: '1',
      checkout: '',
      only: 'this,other',
    },
    parts: ['this', 'other'],
  },
  measure,
);

async function measure(options: Options): Promise<Row[]> {
  const other = options.text('checkout');
  const checkouts: Checkout[] = [];
  if (options.runs('this')) checkouts.push(await load('this', THIS_CHECKOUT));
  if (options.runs('other') && other !== null) checkouts.push(await load('other', other));
  const rows: Row[] = [];
  for (const engine of options.engines) {
    for (let round = 1; round <= options.number('rounds'); round += 1) {
      for (const checkout of checkouts) {
        progress(`starvation: ${engine}, ${checkout.name} checkout, round ${round}`);
        const metrics = await withServers(checkout, engine, options, (cluster) => run(checkout, cluster, options));
        rows.push({ subject: 'starvation', engine, case: `${checkout.name} checkout, round ${round}`, ...metrics });
      }
    }
  }
  return rows;
}

async function load(name: string, root: string): Promise<Checkout> {
  const url = (file: string): string => pathToFileURL(resolve(root, 'dist', file)).href;
  // Release 0.1.0 keeps its harness in src/ts/cli.
  const harness = existsSync(resolve(root, 'harness')) ? 'harness' : 'src/ts/cli';
  const { LocalCluster: Cluster } = await import(url(`${harness}/local_cluster.js`));
  return { name, Cluster, sdk: await import(url('src/ts/index.js')) };
}

function withServers<T>(
  { Cluster }: Checkout,
  engine: Engine,
  options: Options,
  use: (cluster: LocalCluster) => Promise<T>,
): Promise<T> {
  const groups = options.number('groups');
  return withFolder(async (folder) => {
    const cluster = await Cluster.prepare({ folder, engine, groups, queues: groups, consumers: 1, locks: 3 });
    return withCleanup(
      () => cluster.stop(),
      async () => {
        for (const server of [...cluster.stores, ...cluster.locks]) server.start();
        await cluster.ready();
        return use(cluster);
      },
    );
  });
}

async function run(
  { sdk }: Checkout,
  cluster: LocalCluster,
  options: Options,
): Promise<Omit<Row, 'subject' | 'engine' | 'case'>> {
  const seconds = options.number('seconds');
  const concurrency = options.number('concurrency');
  // Idle time, in which leadership moves to each group's preferred replica. These master changes are not counted.
  await delay(1_000 * options.number('warm-up'));
  const load = await KeyedLoad.open(sdk, cluster);
  return withCleanup(
    () => load.close(),
    async () => {
      const masters = new MasterCounter(cluster);
      await masters.sample();
      await withBusyProcesses(options.number('busy'), seconds, async () => {
        const until_ms = performance.now() + 1_000 * seconds;
        await Promise.all([load.run(concurrency, until_ms), masters.sampleUntil(until_ms)]);
      });
      const lost_items = await load.countLost();
      return {
        payload_bytes: PAYLOAD_BYTES,
        concurrency,
        items_per_s: load.enqueue_ms.length / seconds,
        failed: [...load.failures.values()].reduce((sum, count) => sum + count, 0),
        details: { lost_items, ...(await masters.metrics()), ...Object.fromEntries(load.failures) },
        ...latenciesOf(load.enqueue_ms),
        ...NO_COST,
      };
    },
  );
}

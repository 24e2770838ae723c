/** `npm run demo`: starts a cluster on loopback, kills its master under load, and checks that no item is lost. */
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { parseArgs } from 'node:util';
import { DeliveryLedger, type DeliveryTotals } from '../harness/delivery_ledger.js';
import { KeyedLoad, type LoadReport } from '../harness/keyed_load.js';
import { LocalCluster } from '../harness/local_cluster.js';
import { PhxError } from '../src/ts/errors.js';
import { Producer } from '../src/ts/producer/producer.js';
import { nativeAvailable } from '../src/ts/wal/open.js';
import { runFullDemo } from './demo_full.js';
import { type Check, interruption, printChecks, seconds, unlessInterrupted } from './scenario.js';

const USAGE = `usage: npm run demo [-- --keep] [-- --full] [-- --folder FOLDER]

Starts 3 stores and 3 consumers on this machine, enqueues items with 20 keys, kills the leading store,
and checks that every acknowledged item was consumed, in order per key.

  --full           run the scenario with lock servers and schedulers instead: queues move away from an overloaded
                   consumer and from a killed one, and never have two owners at once (about two minutes)
  --keep           leave the servers running until Ctrl-C, and print commands to try
  --folder FOLDER  folder for configuration, data and logs (default data/demo; emptied first)
  --help           print this help`;

/** Only the demo uses this folder, so it may be emptied even without a marker file. */
const DEFAULT_FOLDER = 'data/demo';
/** Marks a folder as created by the demo. */
const MARKER_FILE = 'demonstration';
const KEYS = 20;
const ITEMS_BEFORE = 1_000;
const ITEMS_AFTER = 2_000;
const PAUSE_MS = 20;
/**
 * How long the consumers may take to receive the enqueued items. Even on a slow machine, only a real failure reaches
 * it.
 */
const CONSUMED_WITHIN_MS = 120_000;
/** The shell convention for a program that SIGINT ended. */
const INTERRUPTED_EXIT_CODE = 130;

/** The results that the demo prints. */
interface Results {
  readonly engine: string;
  readonly killed: number;
  readonly leads_now: number;
  readonly before: LoadReport;
  readonly after: LoadReport;
  readonly balance: DeliveryTotals;
  readonly checks: readonly Check[];
  readonly seconds: number;
}

/** Runs the demo with command-line arguments, and sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  try {
    await run(argv);
  } catch (error) {
    // Operating errors, system errors and wrong options all have a code. Anything else is a bug and keeps its stack.
    if (!(error instanceof Error && 'code' in error)) throw error;
    console.error(`demo: ${error.message}`);
    // Exit explicitly, because enqueues in flight would keep retrying and keep the process alive.
    process.exit(1);
  }
}

async function run(argv: readonly string[]): Promise<void> {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      keep: { type: 'boolean', default: false },
      full: { type: 'boolean', default: false },
      folder: { type: 'string', default: DEFAULT_FOLDER },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(USAGE);
    return;
  }
  const interrupted = new AbortController();
  // Use `on`, not `once`: Ctrl-C arrives twice, from the terminal and from npm, and the second signal must not kill the
  // process.
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => interrupted.abort());
  const { signal } = interrupted;
  const { folder } = values;
  await empty(folder);
  const running = values.full ? demonstrateFull(folder, signal) : demonstrate(folder, values.keep, signal);
  const finished = await running.catch((error: unknown) => {
    if (!(error instanceof PhxError)) throw error;
    const advice =
      `All servers are stopped; their logs are in ${join(folder, 'log')}. ` +
      'If the machine is very busy, run the demo again when it is less so.';
    throw new PhxError(error.code, `${error.message}\n${advice}`, { cause: error });
  });
  console.log(`All servers are stopped. Logs and data remain in ${folder}.`);
  // Exit explicitly after Ctrl-C, because enqueues in flight would keep retrying against the stopped servers.
  if (!finished) process.exit(INTERRUPTED_EXIT_CODE);
}

/** Runs the failover scenario. Resolves to false if it was interrupted. */
async function demonstrate(folder: string, keeps: boolean, signal: AbortSignal): Promise<boolean> {
  const ledger = new DeliveryLedger();
  const cluster = await LocalCluster.prepare({ folder, onConsumerLine: (line) => ledger.consumeLine(line) });
  try {
    const results = await unlessInterrupted(runScenario(cluster, ledger, signal), signal);
    if (results === null) return false;
    print(results);
    conclude(results.checks);
    if (keeps) await keep(cluster, signal);
    return true;
  } finally {
    await cluster.stop();
  }
}

/** Runs the `--full` scenario. Resolves to false if it was interrupted. */
async function demonstrateFull(folder: string, signal: AbortSignal): Promise<boolean> {
  const checks = await runFullDemo(folder, signal);
  if (checks !== null) conclude(checks);
  return checks !== null;
}

/** Prints the checks, and sets exit code 1 if any failed. */
function conclude(checks: readonly Check[]): void {
  printChecks(checks);
  if (!checks.every(({ passed }) => passed)) process.exitCode = 1;
}

async function empty(folder: string): Promise<void> {
  await refuseForeignFolder(folder);
  await rm(folder, { recursive: true, force: true });
  await mkdir(folder, { recursive: true });
  await writeFile(join(folder, MARKER_FILE), 'The demonstration made this folder, and empties it.\n');
}

/** Protects the user's files: the demo empties only a folder that it created. */
async function refuseForeignFolder(folder: string): Promise<void> {
  const names = await readdir(folder).catch((): string[] => []);
  if (names.length === 0 || names.includes(MARKER_FILE) || folder === DEFAULT_FOLDER) return;
  throw new PhxError('CONFIG', `${folder} is not empty and was not created by the demo; choose another with --folder`);
}

async function runScenario(cluster: LocalCluster, ledger: DeliveryLedger, signal: AbortSignal): Promise<Results> {
  const began_ms = performance.now();
  console.log(`Starting 3 stores and 3 consumers on 127.0.0.1 (storage engine: ${engineLine()}) ...`);
  await cluster.start();
  const first_leader = await cluster.master();
  console.log(`Ready after ${seconds(began_ms)} s; store ${first_leader} leads.`);
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  try {
    const before = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: 0 });
    console.log(`Enqueuing ${ITEMS_BEFORE} items of ${KEYS} keys ...`);
    await before.run(ITEMS_BEFORE, signal);
    const first_batch_consumed = await ledger.settled(CONSUMED_WITHIN_MS);
    console.log(`  ${ledger.balance().consumed} consumed.`);

    const after = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: PAUSE_MS });
    console.log(`Enqueuing ${ITEMS_AFTER} more; meanwhile the leader is killed (kill -9) ...`);
    const running = after.run(ITEMS_AFTER, signal);
    // `running` is awaited below. Until then its failure must not count as an unhandled rejection.
    running.catch(() => undefined);
    await ledger.reached(ITEMS_BEFORE + ITEMS_AFTER / 4, CONSUMED_WITHIN_MS);
    // On a busy machine the leader may have changed since the cluster started.
    const killed = await cluster.master();
    await cluster.stores[killed]?.kill();
    const leads_now = await cluster.master();
    console.log(`  store ${killed} was killed; store ${leads_now} leads now.`);
    await running;
    const all_consumed = await ledger.settled(CONSUMED_WITHIN_MS);
    console.log(`Starting store ${killed} again ...`);
    cluster.stores[killed]?.start();
    await cluster.storeReady(killed);
    console.log('  it is ready.');

    const balance = ledger.balance();
    return {
      engine: engineLine(),
      killed,
      leads_now,
      before: before.report(),
      after: after.report(),
      balance,
      seconds: Number(seconds(began_ms)),
      checks: [
        { description: 'everything enqueued with all stores up was consumed', passed: first_batch_consumed },
        { description: 'another store took over from the killed one', passed: leads_now !== killed },
        { description: 'enqueuing continued', passed: after.report().acknowledged === ITEMS_AFTER },
        { description: 'nothing acknowledged is missing', passed: all_consumed && balance.missing === 0 },
        { description: 'the items of every key arrived in order', passed: balance.out_of_order === 0 },
        { description: 'the killed store restarted', passed: cluster.stores[killed]?.running === true },
      ],
    };
  } finally {
    await producer.close();
  }
}

function print({ engine, killed, leads_now, before, after, balance, seconds: took_s }: Results): void {
  const rows: [string, string][] = [
    ['storage engine', engine],
    ['keys', String(balance.keys)],
    ['acknowledged to the producer', String(balance.acknowledged)],
    ['  with all stores up', String(before.acknowledged)],
    ['  while the leader was killed', String(after.acknowledged)],
    ['consumed (each counted once)', String(balance.consumed)],
    ['redelivered', String(balance.repeated)],
    ['missing', String(balance.missing)],
    ['out of order within a key', String(balance.out_of_order)],
    ['leader before and after', `store ${killed}, store ${leads_now}`],
    ['longest time without an acknowledgement', `${Math.round(after.longest_gap_ms)} ms`],
    ['failed attempts that were retried', String(before.failed_tries + after.failed_tries)],
    ['time', `${took_s} s`],
  ];
  const width = Math.max(...rows.map(([name]) => name.length));
  console.log('');
  for (const [name, value] of rows) console.log(`  ${name.padEnd(width)}  ${value}`);
}

async function keep(cluster: LocalCluster, signal: AbortSignal): Promise<void> {
  const folder = relative(process.cwd(), cluster.folder) || '.';
  const config = join(folder, 'etc', 'globalconfig.conf');
  console.log(`The servers keep running. In another terminal, in this folder, try:

  bin/test_producer_echo_main -f ${config}
  bin/producer_benchmark_main 100 5 5 10 -f ${config}
  tail -f ${join(folder, 'log', 'consumer.*', 'consumer_main.INFO')}
  curl ${cluster.storeUrl(0, '/metrics')}
  ps -ef | grep store_main      # kill -9 one of them and enqueue again

Ctrl-C stops everything.
`);
  // The pipes to the child processes keep this process alive while it waits.
  await interruption(signal);
}

function engineLine(): string {
  const { available, reason } = nativeAvailable();
  return available ? 'native' : `portable, since ${reason}`;
}

/** The demonstration: a whole deployment on loopback, a killed master, and the account of every item. */
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { parseArgs } from 'node:util';
import { type Balance, DeliveryLedger } from '../harness/delivery_ledger.js';
import { KeyedLoad, type LoadReport } from '../harness/keyed_load.js';
import { LocalCluster } from '../harness/local_cluster.js';
import { PhxError } from '../src/ts/errors.js';
import { Producer } from '../src/ts/producer/producer.js';
import { nativeAvailable } from '../src/ts/wal/open.js';
import { demonstrateAll } from './demo_full.js';
import { type Check, interruption, printChecks, seconds, unlessInterrupted } from './demo_story.js';

const USAGE = `usage: npm run demo [-- --keep] [-- --full] [-- --folder FOLDER]

Starts 3 stores and 3 consumers on this machine, enqueues items of 20 keys, kills the store that leads,
and checks that every acknowledged item was consumed, in order per key.

  --full           with lock servers and schedulers in place of that: a loaded consumer sheds queues, those of a
                   killed one go to others, and no item is handled by two (about two minutes)
  --keep           leave the servers running until Ctrl-C, and say what to try
  --folder FOLDER  where configuration, data and logs go (default data/demo; emptied first)
  --help           this text`;

/** Where nothing else is. */
const OWN_FOLDER = 'data/demo';
/** In each folder that it made. */
const MARK = 'demonstration';
const KEYS = 20;
const ITEMS_BEFORE = 1_000;
const ITEMS_AFTER = 2_000;
const PAUSE_MS = 20;
/** Only a failure takes this long, even on a slow machine. */
const SETTLE_WITHIN_MS = 120_000;
/** What shells give a program that SIGINT ended. */
const INTERRUPTED_EXIT_CODE = 130;

/** What the demonstration saw; the table is made of it. */
interface Story {
  readonly engine: string;
  readonly killed: number;
  readonly leads_now: number;
  readonly before: LoadReport;
  readonly after: LoadReport;
  readonly balance: Balance;
  readonly checks: readonly Check[];
  readonly seconds: number;
}

/** Runs the demonstration with command-line arguments; sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  try {
    await run(argv);
  } catch (error) {
    // Operating errors, system errors and wrong options all have a code. Anything else is a bug and keeps its stack.
    if (!(error instanceof Error && 'code' in error)) throw error;
    console.error(`demo: ${error.message}`);
    // Calls that are in flight would keep retrying.
    process.exit(1);
  }
}

async function run(argv: readonly string[]): Promise<void> {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      keep: { type: 'boolean', default: false },
      full: { type: 'boolean', default: false },
      folder: { type: 'string', default: OWN_FOLDER },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(USAGE);
    return;
  }
  const interrupted = new AbortController();
  // Not `once`: npm forwards a Ctrl-C that the terminal has already sent, and the duplicate must not kill the process.
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => interrupted.abort());
  const { signal } = interrupted;
  const { folder } = values;
  await empty(folder);
  const running = values.full ? demonstrateFully(folder, signal) : demonstrate(folder, values.keep, signal);
  const finished = await running.catch((error: unknown) => {
    if (!(error instanceof PhxError)) throw error;
    const advice =
      `All servers are stopped; their logs are in ${join(folder, 'log')}. ` +
      'If the machine is very busy, run the demo again when it is less so.';
    throw new PhxError(error.code, `${error.message}\n${advice}`, { cause: error });
  });
  say(`All servers are stopped. Logs and data remain in ${folder}.`);
  // What was under way when Ctrl-C came still tries to reach them.
  if (!finished) process.exit(INTERRUPTED_EXIT_CODE);
}

/** Resolves to whether nothing interrupted it. */
async function demonstrate(folder: string, keeps: boolean, signal: AbortSignal): Promise<boolean> {
  const ledger = new DeliveryLedger();
  const cluster = await LocalCluster.prepare({ folder, onConsumerLine: (line) => ledger.consumeLine(line) });
  try {
    const story = await unlessInterrupted(tell(cluster, ledger, signal), signal);
    if (story === null) return false;
    print(story);
    conclude(story.checks);
    if (keeps) await keep(cluster, signal);
    return true;
  } finally {
    await cluster.stop();
  }
}

/** The same with lock servers and schedulers. */
async function demonstrateFully(folder: string, signal: AbortSignal): Promise<boolean> {
  const checks = await demonstrateAll(folder, say, signal);
  if (checks !== null) conclude(checks);
  return checks !== null;
}

/** Prints what held; the exit code is 1 if something did not. */
function conclude(checks: readonly Check[]): void {
  printChecks(checks);
  if (!checks.every(({ held }) => held)) process.exitCode = 1;
}

async function empty(folder: string): Promise<void> {
  await refuseForeignFolder(folder);
  await rm(folder, { recursive: true, force: true });
  await mkdir(folder, { recursive: true });
  await writeFile(join(folder, MARK), 'The demonstration made this folder, and empties it.\n');
}

/** The folder is emptied, so it has to be one that the demonstration made. */
async function refuseForeignFolder(folder: string): Promise<void> {
  const names = await readdir(folder).catch((): string[] => []);
  if (names.length === 0 || names.includes(MARK) || folder === OWN_FOLDER) return;
  throw new PhxError('CONFIG', `${folder} is not empty and not of a demonstration; name another with --folder`);
}

async function tell(cluster: LocalCluster, ledger: DeliveryLedger, signal: AbortSignal): Promise<Story> {
  const began_ms = performance.now();
  say(`Starting 3 stores and 3 consumers on 127.0.0.1 (storage engine: ${engineLine()}) ...`);
  await cluster.start();
  const first_leader = await cluster.master();
  say(`Ready after ${seconds(began_ms)} s; store ${first_leader} leads.`);
  const producer = await Producer.open({ global_config_path: cluster.global_config_path });
  try {
    const before = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: 0 });
    say(`Enqueuing ${ITEMS_BEFORE} items of ${KEYS} keys ...`);
    await before.run(ITEMS_BEFORE, signal);
    const first_settled = await ledger.settled(SETTLE_WITHIN_MS);
    say(`  ${ledger.balance().consumed} consumed.`);

    const after = new KeyedLoad({ producer, ledger, keys: KEYS, pause_ms: PAUSE_MS });
    say(`Enqueuing ${ITEMS_AFTER} more; in the middle of it the leader is killed (kill -9) ...`);
    const running = after.run(ITEMS_AFTER, signal);
    // The load is awaited below. Until then its failure must not count as an unhandled rejection.
    running.catch(() => undefined);
    await ledger.reached(ITEMS_BEFORE + ITEMS_AFTER / 4, SETTLE_WITHIN_MS);
    // On a busy machine the leader may have changed since the start.
    const killed = await cluster.master();
    await cluster.stores[killed]?.kill();
    const leads_now = await cluster.master();
    say(`  store ${killed} was killed; store ${leads_now} leads now.`);
    await running;
    const settled = await ledger.settled(SETTLE_WITHIN_MS);
    say(`Starting store ${killed} again ...`);
    cluster.stores[killed]?.start();
    await cluster.storeReady(killed);
    say('  it is back.');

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
        { what: 'everything enqueued with all stores up was consumed', held: first_settled },
        { what: 'another store took over from the killed one', held: leads_now !== killed },
        { what: 'enqueuing went on', held: after.report().acknowledged === ITEMS_AFTER },
        { what: 'nothing acknowledged is missing', held: settled && balance.missing === 0 },
        { what: 'every key came in order', held: balance.out_of_order === 0 },
        { what: 'the killed store came back', held: cluster.stores[killed]?.running === true },
      ],
    };
  } finally {
    await producer.close();
  }
}

function print({ engine, killed, leads_now, before, after, balance, seconds: took_s }: Story): void {
  const rows: [string, string][] = [
    ['storage engine', engine],
    ['keys', String(balance.keys)],
    ['acknowledged to the producer', String(balance.acknowledged)],
    ['  with all stores up', String(before.acknowledged)],
    ['  while the leader was killed', String(after.acknowledged)],
    ['consumed (each counted once)', String(balance.consumed)],
    ['delivered once more', String(balance.repeated)],
    ['missing', String(balance.missing)],
    ['out of order within a key', String(balance.out_of_order)],
    ['leader before and after', `store ${killed}, store ${leads_now}`],
    ['longest time without an acknowledgement', `${Math.round(after.longest_gap_ms)} ms`],
    ['tries that failed and were repeated', String(before.failed_tries + after.failed_tries)],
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
  // The servers are children whose pipes keep this process alive until then.
  await interruption(signal);
}

function engineLine(): string {
  const { available, reason } = nativeAvailable();
  return available ? 'native' : `portable, since ${reason}`;
}

function say(line: string): void {
  console.log(line);
}

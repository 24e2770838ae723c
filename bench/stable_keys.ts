/**
 * `npm run bench -- stable-keys`: the cost of the setting `stable_keys`, and that of its code to other queues.
 * docs/internals/benchmarks.md describes the method.
 */
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import pg from 'pg';
import { POSTGRES, PostgresServer } from '../harness/postgres.js';
import { ServeCluster } from '../harness/serve_cluster.js';
import * as sdk from '../src/ts/client.js';
import { outbox } from '../src/ts/postgres.js';
import { withCleanup } from './common/cleanup.js';
import { latenciesOf } from './common/latencies.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { measureParts, runSubject } from './common/report.js';
import { NO_COST, type Row } from './common/row.js';
import { median } from './storage/medians.js';

const BODY = '.'.repeat(100);
const IN_FLIGHT = 1_000;
const WARM_UP_ROUNDS = 2;
const RELAYED_ROWS = 'select phxqueue.send($1, $2) from generate_series(1, $3::int)';

/** One of the two queues of a comparison. */
interface Contender {
  readonly queue: sdk.Queue<string>;
  /** Sends `IN_FLIGHT` messages. */
  send(): Promise<unknown>;
}

/** Sends and handles about `count` messages, and returns their rate. */
async function measureRound({ queue, send }: Contender, count: number): Promise<number> {
  const batches = Math.ceil(count / IN_FLIGHT);
  const began_ms = performance.now();
  let left = batches * IN_FLIGHT;
  let finish = (): void => undefined;
  const handled = new Promise<void>((resolve) => {
    finish = resolve;
  });
  const worker = queue.work(() => (--left === 0 ? finish() : undefined), { concurrency: IN_FLIGHT });
  for (let sent = 0; sent < batches; sent += 1) await send();
  await handled;
  await worker.close();
  return (1_000 * batches * IN_FLIGHT) / (performance.now() - began_ms);
}

/** Measures two queues in turns, and returns the row of the second, with its median ratio to the first. */
async function compare(
  options: Options,
  engine: Engine,
  name: string,
  ratio: string,
  pair: Contender[],
): Promise<Row[]> {
  progress(`stable-keys: ${engine}, ${name}`);
  const rates = pair.map((): number[] => []);
  for (let round = -WARM_UP_ROUNDS; round < options.number('rounds'); round += 1) {
    const turns = [...pair.entries()];
    for (const [at, contender] of round % 2 === 0 ? turns : turns.reverse()) {
      const per_s = await measureRound(contender, options.number('messages'));
      if (round >= 0) rates[at]?.push(per_s);
    }
  }
  const [base = [], own = []] = rates;
  const ratios = own.map((per_s, at) => per_s / (base[at] ?? Number.NaN));
  const details = { [ratio]: median(ratios), lowest: Math.min(...ratios), highest: Math.max(...ratios) };
  const about = { subject: 'stable-keys', engine, case: name, payload_bytes: BODY.length, concurrency: IN_FLIGHT };
  return [{ ...about, items_per_s: median(own), failed: 0, ...latenciesOf([]), ...NO_COST, details }];
}

/** Calls `use` with a client of one new node. Both are those of `checkout`, or else of this one. */
async function withNode<T>(
  engine: Engine,
  checkout: string | null,
  use: (client: sdk.Client) => Promise<T>,
): Promise<T> {
  const cluster = await ServeCluster.start({ nodes: 0 });
  const run = async (): Promise<T> => {
    const node = await cluster.newNode();
    if (checkout !== null) node.program = resolve(checkout, 'bin', 'phxqueue');
    await node.start(['--engine', engine]).ready();
    const { connect }: typeof sdk =
      checkout === null ? sdk : await import(pathToFileURL(resolve(join(checkout, 'dist/src/ts/client.js'))).href);
    const client = await connect(node.url);
    return use(client).finally(() => client.close());
  };
  return withCleanup(() => cluster.close(), run);
}

function sendingDirectly(queue: sdk.Queue<string>): Contender {
  return { queue, send: () => Promise.all(Array.from({ length: IN_FLIGHT }, () => queue.send(BODY))) };
}

async function createPair(client: sdk.Client): Promise<sdk.Queue<string>[]> {
  return [await client.createQueue<string>('plain'), await client.createQueue<string>('stable', { stableKeys: true })];
}

async function measurePlain(options: Options, engine: Engine): Promise<Row[]> {
  const checkout = options.text('checkout');
  if (checkout === null) {
    progress('stable-keys: the part "plain" needs --checkout, and is skipped');
    return [];
  }
  return withNode(engine, checkout, (other) =>
    withNode(engine, null, async (own) => {
      const queues = [await other.createQueue<string>('plain'), await own.createQueue<string>('plain')];
      return compare(options, engine, 'without the setting', 'of_checkout', queues.map(sendingDirectly));
    }),
  );
}

function measureDirect(options: Options, engine: Engine): Promise<Row[]> {
  return withNode(engine, null, async (client) =>
    compare(options, engine, 'direct sends', 'of_plain', (await createPair(client)).map(sendingDirectly)),
  );
}

async function measureOutbox(options: Options, engine: Engine): Promise<Row[]> {
  if (POSTGRES === undefined) throw new Error('this benchmark needs PostgreSQL: apt-get install postgresql');
  const server = await PostgresServer.start();
  const pool = new pg.Pool({ connectionString: server.url() });
  const measure = async (client: sdk.Client): Promise<Row[]> => {
    await outbox.install(pool);
    const pair = (await createPair(client)).map((queue) => ({
      queue,
      send: () => pool.query(RELAYED_ROWS, [queue.name, JSON.stringify(BODY), IN_FLIGHT]),
    }));
    const relay = outbox.relay({ pool, client });
    return compare(options, engine, 'through the outbox', 'of_plain', pair).finally(() => relay.close());
  };
  return withCleanup(
    () => server.close(),
    () => withNode(engine, null, measure).finally(() => pool.end()),
  );
}

await runSubject(
  {
    subject: 'stable-keys',
    about: 'Compares a queue with stable_keys with one without, and the latter with that of another checkout.',
    options: { engine: 'native', only: 'plain,direct,outbox', checkout: '', messages: '30000', rounds: '15' },
    parts: ['plain', 'direct', 'outbox'],
  },
  (options) => measureParts(options, { plain: measurePlain, direct: measureDirect, outbox: measureOutbox }),
);

/**
 * `npm run bench -- stable-keys`: the cost of the setting `stable_keys`, that of its code to other queues, and that of a
 * strict client. docs/internals/benchmarks.md describes the method.
 */
import { randomUUID } from 'node:crypto';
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
const ORDER = {
  id: 'order-20481',
  customer: { id: 48_213, email: 'customer@example.com' },
  placed_at_ms: 1_700_000_000_000,
  items: [
    { sku: 'A-1001', count: 2, price: 19.99 },
    { sku: 'B-2002', count: 1, price: 5.5 },
  ],
  is_gift: false,
};
const IN_FLIGHT = 1_000;
const WARM_UP_ROUNDS = 2;
const RELAYED_ROWS = 'select phxqueue.send($1, $2) from generate_series(1, $3::int)';

/** One of the two queues of a comparison. */
interface Contender {
  readonly queue: sdk.Queue<unknown>;
  readonly payload_bytes: number;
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
  // Like a real handler, this one reads the body.
  const handle = ({ body }: sdk.Message<unknown>): void => (body !== undefined && --left === 0 ? finish() : undefined);
  const worker = queue.work(handle, { concurrency: IN_FLIGHT });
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
  pair: readonly Contender[],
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
  const payload_bytes = pair[0]?.payload_bytes ?? 0;
  const about = { subject: 'stable-keys', engine, case: name, payload_bytes, concurrency: IN_FLIGHT };
  return [{ ...about, items_per_s: median(own), failed: 0, ...latenciesOf([]), ...NO_COST, details }];
}

/** Calls `use` with a client of one new node, and the node's URL. Both are those of `checkout`, or else of this one. */
async function withNode<T>(
  engine: Engine,
  checkout: string | null,
  use: (client: sdk.Client, url: string) => Promise<T>,
): Promise<T> {
  const cluster = await ServeCluster.start({ nodes: 0 });
  const run = async (): Promise<T> => {
    const node = await cluster.newNode();
    if (checkout !== null) node.program = resolve(checkout, 'bin', 'phxqueue');
    await node.start(['--engine', engine]).ready();
    const { connect }: typeof sdk =
      checkout === null ? sdk : await import(pathToFileURL(resolve(join(checkout, 'dist/src/ts/client.js'))).href);
    const client = await connect(node.url);
    return use(client, node.url).finally(() => client.close());
  };
  return withCleanup(() => cluster.close(), run);
}

function sendingDirectly(queue: sdk.Queue<unknown>): Contender {
  return { queue, payload_bytes: BODY.length, send: () => sendMany(queue, BODY) };
}

function sendingOrders(queue: sdk.Queue<unknown>): Contender {
  return { queue, payload_bytes: JSON.stringify(ORDER).length, send: () => sendMany(queue, ORDER) };
}

function sendMany(queue: sdk.Queue<unknown>, body: unknown): Promise<unknown> {
  return Promise.all(Array.from({ length: IN_FLIGHT }, () => queue.send(body)));
}

async function createPair(client: sdk.Client): Promise<sdk.Queue<unknown>[]> {
  return [await client.createQueue('plain'), await client.createQueue('stable', { stableKeys: true })];
}

async function measurePlain(options: Options, engine: Engine): Promise<Row[]> {
  const checkout = options.text('checkout');
  if (checkout === null) {
    progress('stable-keys: the part "plain" needs --checkout, and is skipped');
    return [];
  }
  return withNode(engine, checkout, (other) =>
    withNode(engine, null, async (own) => {
      const queues = [await other.createQueue('plain'), await own.createQueue('plain')];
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
      payload_bytes: BODY.length,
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

/** Compares a strict client with a lenient one on queues with equal settings, and then measures the setting that it implies. */
function measureStrict(options: Options, engine: Engine): Promise<Row[]> {
  return withNode(engine, null, async (lenient, url) => {
    const strict = await sdk.connect(url, { strict: true });
    const create = async (client: sdk.Client, stableKeys: boolean): Promise<Contender> =>
      sendingOrders(await client.createQueue(randomUUID(), { stableKeys }));
    const cases = [
      ['strict, without stable_keys', 'of_lenient', [await create(lenient, false), await create(strict, false)]],
      ['strict, with stable_keys', 'of_lenient', [await create(lenient, true), await create(strict, true)]],
      ['stable_keys, both strict', 'of_plain', [await create(strict, false), await create(strict, true)]],
    ] as const;
    const rows: Row[] = [];
    try {
      for (const [name, ratio, pair] of cases) rows.push(...(await compare(options, engine, name, ratio, pair)));
    } finally {
      await strict.close();
    }
    return rows;
  });
}

await runSubject(
  {
    subject: 'stable-keys',
    about: 'Compares queues with and without stable_keys, two checkouts, and a strict client with a lenient one.',
    options: { engine: 'native', only: 'plain,direct,outbox,strict', checkout: '', messages: '30000', rounds: '15' },
    parts: ['plain', 'direct', 'outbox', 'strict'],
  },
  (options) =>
    measureParts(options, { plain: measurePlain, direct: measureDirect, outbox: measureOutbox, strict: measureStrict }),
);

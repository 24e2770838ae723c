/**
 * `npm run bench -- claims`: the rate of a claim with work beside one without, in Node.js and in Python. A second table
 * compares a claim that opens its transaction with one in the caller's. The forms take turns on one connection, and each claim
 * inserts one row.
 */
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { promisify } from 'node:util';
import pg from 'pg';
import { PostgresServer } from '../harness/postgres.js';
import { PYTHON } from '../harness/python.js';
import { ServeCluster } from '../harness/serve_cluster.js';
import { connect, type Message, type Queue } from '../src/ts/client.js';
import { inbox, outbox } from '../src/ts/postgres.js';
import { withCleanup } from './common/cleanup.js';
import { fixed, printTable, whole } from './common/output.js';
import { readOptions } from './common/report.js';
import { median, medianRatio } from './storage/medians.js';

/** The claims per second of each round. */
type Rates = { with_work: number[]; without_work: number[] };
/** What bench/claims/rounds.py prints. */
type PythonRates = { cases: Record<string, Rates>; pool: { in_own: number[]; in_callers: number[] } };

const CLAIMS_PER_ROUND = 20;

async function nextMessage(queue: Queue<number>): Promise<Message<number>> {
  await queue.send(0);
  const [message] = await queue.receive({ waitMs: 10_000 });
  if (message === undefined) throw new Error('the queue has delivered no message');
  return message;
}

async function measureNode(tx: pg.Client, queue: Queue<number>, batch: number, rounds: number): Promise<Rates> {
  const rates: Rates = { with_work: [], without_work: [] };
  const book = () => tx.query('insert into bookings values ($1)', ['note']);
  for (let round = 0; round < rounds; round += 1) {
    const message = await nextMessage(queue);
    const forms = ['with_work', 'without_work'] as const;
    for (const form of round % 2 === 0 ? forms : forms.toReversed()) {
      const start_ms = performance.now();
      for (let count = 0; count < CLAIMS_PER_ROUND; count += 1) {
        if (count % batch === 0) await tx.query('begin');
        if (form === 'with_work') await inbox.claim(tx, message, book, randomUUID());
        else if (await inbox.claim(tx, message, randomUUID())) await book();
        if ((count + 1) % batch === 0) await tx.query('commit');
      }
      rates[form].push((1_000 * CLAIMS_PER_ROUND) / (performance.now() - start_ms));
    }
    await message.ack();
  }
  return rates;
}

/** Returns the rates of a claim that opens its transaction on a pool, and of one whose caller does that. */
async function measureOwn(pool: pg.Pool, queue: Queue<number>, rounds: number): Promise<[number[], number[]]> {
  const book = (tx: pg.PoolClient) => tx.query('insert into bookings values ($1)', ['note']);
  const inOwn = (message: Message<number>) => inbox.claim(pool, message, book, randomUUID());
  async function inCallers(message: Message<number>): Promise<void> {
    const tx = await pool.connect();
    await tx.query('begin');
    await inbox.claim(tx, message, book, randomUUID());
    await tx.query('commit');
    tx.release();
  }
  const rates: [number[], number[]] = [[], []];
  for (let round = 0; round < rounds; round += 1) {
    const message = await nextMessage(queue);
    for (const form of round % 2 === 0 ? ([0, 1] as const) : ([1, 0] as const)) {
      const start_ms = performance.now();
      for (let count = 0; count < CLAIMS_PER_ROUND; count += 1) await (form === 0 ? inOwn : inCallers)(message);
      rates[form].push((1_000 * CLAIMS_PER_ROUND) / (performance.now() - start_ms));
    }
    await message.ack();
  }
  return rates;
}

function rowOf(name: string, first: number[], second: number[]): string[] {
  return [name, whole(median(first)), whole(median(second)), fixed(medianRatio(first, second), 2)];
}

async function measure(database: string, url: string, rounds: number): Promise<void> {
  const [tx, client] = [new pg.Client(database), await connect(url)];
  const pool = new pg.Pool({ connectionString: database, max: 1 });
  try {
    await tx.connect();
    await tx.query(`${outbox.installSql}; create table bookings (note text)`);
    const queue = await client.createQueue<number>('claims', { partitions: 1 });
    const args = ['bench/claims/rounds.py', database, url, `${rounds}`, `${CLAIMS_PER_ROUND}`];
    const python: PythonRates = JSON.parse((await promisify(execFile)(PYTHON, args)).stdout);
    const cases: Record<string, Rates> = {
      pg: await measureNode(tx, queue, 1, rounds),
      'pg, 10 in a transaction': await measureNode(tx, queue, 10, rounds),
      ...python.cases,
    };
    const rows = Object.entries(cases).map(([name, rates]) => rowOf(name, rates.with_work, rates.without_work));
    printTable(['claims per second', 'with work', 'without', 'ratio'], rows);
    const own = rowOf('pg', ...(await measureOwn(pool, queue, rounds)));
    const own_python = rowOf('psycopg', python.pool.in_own, python.pool.in_callers);
    printTable(['claims per second', 'own transaction', "caller's", 'ratio'], [own, own_python]);
  } finally {
    await Promise.all([tx.end(), pool.end(), client.close()]);
  }
}

const options = readOptions({
  subject: 'claims',
  about: 'Compares the forms of a claim.',
  options: { rounds: '40' },
});
if (options !== null) {
  const postgres = await PostgresServer.start();
  const run = async (): Promise<void> => {
    const node = await ServeCluster.start({});
    await withCleanup(
      () => node.close(),
      () => measure(postgres.url(), node.url, options.number('rounds')),
    );
  };
  await withCleanup(() => postgres.close(), run);
}

/** The systems of the `outbox` benchmark. Each send is a transaction of the application: begin, one message, commit. */
import { createRequire } from 'node:module';
import pg from 'pg';
import { ServeCluster } from '../../harness/serve_cluster.js';
import { connect, type Worker } from '../../src/ts/index.js';
import { outbox } from '../../src/ts/postgres.js';
import { withCleanup } from '../common/cleanup.js';
import type { Engine } from '../common/options.js';
import type { Broker, BrokerQueue } from '../peers/broker.js';

/** pg-boss is no development dependency, because it asks for a newer Node.js than this package does. */
const PG_BOSS: string = 'pg-boss';
const INSTALL = 'npm install --no-save pg-boss@12.40.0';
/** The shortest interval that pg-boss allows. Its default is 2 s. */
const POLL_S = 0.5;

/** The part of pg-boss that the benchmark uses. */
interface PgBoss {
  on(event: 'error', listener: (error: unknown) => void): unknown;
  start(): Promise<unknown>;
  stop(): Promise<void>;
  createQueue(name: string, options: object): Promise<void>;
  deleteQueue(name: string): Promise<void>;
  send(name: string, data: object, options: object): Promise<unknown>;
  work(name: string, options: object, handler: (jobs: { data: { text: string } }[]) => Promise<void>): Promise<unknown>;
  offWork(name: string): Promise<void>;
}

async function inTransaction(pool: pg.Pool, send: (tx: pg.PoolClient) => Promise<unknown>): Promise<void> {
  const tx = await pool.connect();
  try {
    await tx.query('begin');
    await send(tx);
    await tx.query('commit');
  } finally {
    tx.release();
  }
}

/** Calls `use` with one node, and a relay in this process. Both have their default settings. */
export function withOutbox<T>(
  url: string,
  pool: pg.Pool,
  engine: Engine,
  use: (own: Broker) => Promise<T>,
): Promise<T> {
  const starting = ServeCluster.start({ args: ['--engine', engine] });
  const run = async (): Promise<T> => {
    const cluster = await starting;
    const client = await connect(cluster.urls);
    const relay_pool = new pg.Pool({ connectionString: url });
    await outbox.install(pool);
    outbox.relay({ pool: relay_pool, client });
    const createQueue = async (name: string): Promise<BrokerQueue> => {
      const queue = await client.createQueue<{ text: string }>(name);
      let worker: Worker | undefined;
      return {
        send: (text) => inTransaction(pool, (tx) => outbox.send(tx, queue, { text })),
        async consume(concurrency, handle) {
          worker = queue.work(({ body }) => handle(body.text), { concurrency });
        },
        async delete() {
          await worker?.close();
          await pool.query('delete from phxqueue.sent; delete from phxqueue.sources');
        },
      };
    };
    const pids = cluster.nodes.flatMap(({ pid }) => pid ?? []);
    return use({ name: 'PhxQueue outbox', pids, createQueue }).finally(() =>
      client.close().then(() => relay_pool.end()),
    );
  };
  return withCleanup(() => starting.then((cluster) => cluster.close()), run);
}

/** Calls `use` with pg-boss in two set-ups, polling and with LISTEN, or with none if it is not installed. */
export async function withPgBoss<T>(url: string, pool: pg.Pool, use: (peers: Broker[]) => Promise<T>): Promise<T> {
  const library: { PgBoss: new (options: object) => PgBoss } | undefined = await import(PG_BOSS).catch((error) => {
    if (error.code !== 'ERR_MODULE_NOT_FOUND') throw error;
    console.error(`pg-boss skipped: it is not installed. To install it: ${INSTALL}`);
  });
  if (library === undefined) return use([]);
  const { version } = createRequire(import.meta.url)(`${PG_BOSS}/package.json`);
  const boss = new library.PgBoss({ connectionString: url, useListenNotify: true });
  boss.on('error', console.error);
  await boss.start();
  const brokerOf = (notify: boolean): Broker => ({
    name: `pg-boss ${version}, ${notify ? 'LISTEN' : 'polling'}`,
    pids: [],
    async createQueue(name) {
      await boss.createQueue(name, { notify });
      const sendOn = (tx: pg.PoolClient, text: string): Promise<unknown> =>
        boss.send(name, { text }, { db: { executeSql: (sql: string, values: unknown[]) => tx.query(sql, values) } });
      return {
        send: (text) => inTransaction(pool, (tx) => sendOn(tx, text)),
        async consume(batchSize, handle) {
          const polling = { pollingIntervalSeconds: POLL_S, notifyPollingIntervalSeconds: POLL_S };
          await boss.work(name, { batchSize, burstWhenBatchFull: true, ...polling }, async (jobs) => {
            for (const { data } of jobs) handle(data.text);
          });
        },
        delete: () => boss.offWork(name).then(() => boss.deleteQueue(name)),
      };
    },
  });
  return use([brokerOf(false), brokerOf(true)]).finally(() => boss.stop());
}

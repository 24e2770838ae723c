// The web server. Each request may be repeated. The table `answers` records what each customer was told.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import pg from 'pg';
import { outbox } from 'phxqueue/postgres';
import { connectToCluster } from './services.mjs';

const pool = new pg.Pool({ connectionString: process.env.PHXQUEUE_POSTGRES_URL });
pool.on('error', (error) => console.error(error.message));
const client = await connectToCluster();
const orders = client.queue('orders');
const ledger = client.queue('ledger');

async function transaction(work) {
  const tx = await pool.connect();
  try {
    await tx.query('begin');
    const result = await work(tx);
    await tx.query('commit');
    return result;
  } catch (error) {
    await tx.query('rollback');
    throw error;
  } finally {
    tx.release();
  }
}

async function tell(db, id, answer) {
  await db.query('insert into answers values ($1, $2) on conflict do nothing', [id, answer]);
  return answer;
}

const routes = {
  '/place': ({ id, cents }) =>
    transaction(async (tx) => {
      const { rowCount } = await tx.query('insert into orders values ($1, $2) on conflict do nothing', [id, cents]);
      if (rowCount === 1) await outbox.send(tx, orders, { id, cents }, { dedupId: id });
      return tell(tx, id, 'confirmed');
    }),

  '/pack': ({ id }) =>
    transaction(async (tx) => {
      await outbox.signal(tx, orders, { dedupId: id }, 'packed', true);
      return tell(tx, id, 'packed');
    }),

  '/cancel': ({ id }) =>
    transaction(async (tx) => {
      await outbox.abort(tx, orders, { dedupId: id }, { reason: 'cancelled by the customer' });
      return tell(tx, id, 'cancelling');
    }),

  '/status': async ({ id }) => {
    const [status] = (await orders.get({ dedupId: id }).catch(() => undefined))?.groups ?? [];
    if (status?.outcome === 'aborted') return tell(pool, id, 'cancelled');
    if (status?.outcome === 'acknowledged') return tell(pool, id, 'shipped');
    return 'open';
  },

  '/deposit': ({ account, number, cents }) =>
    transaction(async (tx) => {
      const insert = 'insert into entries values ($1, $2) on conflict do nothing';
      const { rowCount } = await tx.query(insert, [account, number]);
      if (rowCount === 1) await outbox.send(tx, ledger, { account, number, cents }, { key: account });
      return 'accepted';
    }),

  '/subscribe': async ({ name }) => {
    await pool.query('insert into subscribers values ($1) on conflict do nothing', [name]);
    return 'subscribed';
  },

  '/unsubscribe': async ({ name }) => {
    await pool.query('update subscribers set left_at = now() where name = $1 and left_at is null', [name]);
    return 'unsubscribed';
  },

  // Those who have left since come last, so a repeated run gets its list in another order.
  '/subscribers': async ({ at }) => {
    const { rows } = await pool.query(
      `select name from subscribers where joined_at <= $1 and (left_at is null or left_at > $1)
       order by left_at nulls first, name`,
      [at],
    );
    return rows.map(({ name }) => name);
  },
};

const server = createServer(async (request, response) => {
  try {
    response.end(JSON.stringify(await routes[request.url](await json(request))));
  } catch (error) {
    console.error(error);
    response.writeHead(503).end('try again');
  }
});
await once(server.listen(Number(process.env.PORT), '127.0.0.1'), 'listening');
console.log('started');

await once(process, 'SIGTERM');
await once(server.close(), 'close');
await client.close();
await pool.end();

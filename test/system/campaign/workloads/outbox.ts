/** The PostgreSQL outbox and inbox. The relays run in the worker processes, so the faults kill them too. */
import assert from 'node:assert/strict';
import pg from 'pg';
import { outbox } from '../../../../src/ts/postgres.js';
import { Ledger, type Send } from '../ledger.js';
import { type Context, createQueue, type Workload } from '../workload.js';

/** Each committed row is stored once, in order, and booked once. A row that is rolled back is never sent. */
export async function payments(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'payments', { partitions: 2 });
  const ledger = new Ledger(context.deliveries, ['payments/default']);
  const database = new pg.Client(context.postgres_url);
  await database.connect();
  // The server ends before this process does.
  database.on('error', () => undefined);
  await outbox.install(database);
  await database.query('create table bookings (token text)');
  return {
    rest_ms: 1_000,
    async cycle(id) {
      const sends: Send[] = [];
      for (const [at, key] of ['a', 'b', 'a', 'c', 'a'].entries()) {
        const token = `${id}/${at}`;
        const commits = context.random.chance(0.8);
        await database.query('begin');
        await outbox.send(database, 'payments', token, { key });
        await database.query(commits ? 'commit' : 'rollback');
        sends.push({ token, key, outcome: commits ? 'stored' : 'refused' });
      }
      await ledger.expect(sends);
    },
    async check() {
      const { sent } = await open().info();
      ledger.check(sent);
      const count = 'select count(*)::int as bookings, count(distinct token)::int as tokens from bookings';
      assert.deepEqual((await database.query(count)).rows, [{ bookings: sent, tokens: sent }]);
    },
  };
}

/** What the transactions of a handler share with that of the inbox: settings, the isolation level and the snapshot. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { inbox } from '../../../src/ts/postgres.js';
import { countWarnings, installedPool, postgresTest, receiveOne } from '../../postgres/fixture.js';
import { newName, open, SETTINGS } from '../../sdk/client/fixture.js';

async function runAll(tx: pg.PoolClient, queries: readonly string[]): Promise<void> {
  for (const query of queries) await tx.query(query);
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function scopeCases(url: string): void {
  /** `attempt` runs a handler in a fresh session, and forgets its row of the inbox. */
  async function setUp(t: ExecutionContext, isolation = 'read committed') {
    const options = `-c default_transaction_isolation=${isolation.replace(' ', '\\ ')}`;
    const pool = await installedPool(t, undefined, { options });
    const queue = await (await open(t, url)).createQueue<number>(newName(), SETTINGS);
    await queue.send(1);
    const message = await receiveOne(queue);
    let current: (tx: pg.PoolClient) => Promise<unknown>;
    const handle = inbox.once(pool, (_, tx) => current(tx));
    const attempt = async (handler: typeof current): Promise<unknown> => {
      current = handler;
      const result = await handle(message);
      await pool.query('reset all; delete from phxqueue.inbox');
      return result;
    };
    return { pool, attempt };
  }

  // The warning comes once per process, so no other test may cause it.
  postgresTest(
    "SET LOCAL outlasts a handler's COMMIT, and the first statement that it affects causes a warning",
    async (t) => {
      const { attempt } = await setUp(t);
      const warnings = countWarnings(t, 'SET LOCAL outlasts');
      const set = 'set local app.tenant = 7';
      for (const program of [
        `begin; ${set}; select; commit; rollback`,
        `begin; ${set}; rollback; select`,
        `begin; begin; ${set}; commit; rollback; select`,
        `${set}; begin; commit; select`,
        'begin; set local transaction read only; commit; select',
        'begin; set local synchronous_commit = off; commit; select',
        'begin; set app.tenant = 7; reset app.tenant; commit; select',
      ]) {
        await attempt((tx) => runAll(tx, program.split('; ')));
        t.is(warnings(), 0, program);
      }
      await attempt(async (tx) => {
        await runAll(tx, ['begin', set, 'commit', 'begin', 'rollback', 'select']);
        t.deepEqual((await tx.query("select current_setting('app.tenant') as tenant")).rows, [{ tenant: '7' }]);
      });
      t.is(warnings(), 1);
    },
  );

  postgresTest("a handler's COMMIT keeps its temporary tables, cursors and deferred checks", async (t) => {
    const { attempt } = await setUp(t, 'repeatable read');
    const rows = await attempt(async (tx) => {
      await tx.query(`begin; create temp table staged (n integer unique initially deferred) on commit drop;
        lock staged; insert into staged values (1), (1); declare open cursor for select n from staged; commit`);
      const fetched = await tx.query('fetch all open');
      await tx.query('close open; delete from staged');
      return fetched.rows;
    });
    t.deepEqual(rows, [{ n: 1 }, { n: 1 }]);
  });

  // This warning, too, comes once per process.
  postgresTest("a BEGIN that ignores the session's raised isolation level causes a warning", async (t) => {
    const { attempt } = await setUp(t, 'repeatable read');
    const warnings = countWarnings(t, "has raised the session's");
    const setLevel = (level: string): string => `set session characteristics as transaction isolation level ${level}`;
    await attempt((tx) => runAll(tx, [setLevel('serializable'), 'begin isolation level repeatable read', 'commit']));
    await attempt((tx) => runAll(tx, [setLevel('read committed'), 'begin', 'commit']));
    t.is(warnings(), 0);
    await attempt((tx) => runAll(tx, [setLevel('serializable'), 'begin', 'select', 'commit']));
    t.is(warnings(), 1);
  });

  postgresTest('a handler fails clearly if its retry needs a snapshot of its own', async (t) => {
    const { pool, attempt } = await setUp(t, 'repeatable read');
    await pool.query('create table counts as select 0 as n');
    const conflict = (values: number[]) =>
      attempt(async (tx) => {
        await pool.query('update counts set n = n + 1');
        const codes: unknown[] = [];
        for (const value of values) {
          await tx.query('begin');
          await tx.query('update counts set n = $1', [value]).catch(({ code }) => codes.push(code));
          await tx.query('rollback');
        }
        t.is(codes.at(-1), new Set(values).size === values.length ? '40001' : 'rolled_back');
      });
    await t.notThrowsAsync(conflict([1, 2]), 'a statement with other values is no retry');
    await t.throwsAsync(conflict([1, 1]), { message: /serialization failure has recurred/ });
  });
}

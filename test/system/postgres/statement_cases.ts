/** The statements and the forms of query that a handler of the inbox may use. */
import assert from 'node:assert';
import { once } from 'node:events';
import type { ExecutionContext } from 'ava';
import pg from 'pg';
import { HandlerQueries } from '../../../src/ts/postgres/legacy/handler_queries.js';
import { inbox } from '../../../src/ts/postgres.js';
import { begin, countRows, installedPool, postgresTest, receiveOne } from '../../postgres/fixture.js';
import { gate, newName, open, SETTINGS } from '../../sdk/client/fixture.js';
import { until } from '../../support/waiting.js';

type Handler = (tx: pg.PoolClient) => unknown;

const put = (number: number): string => `insert into writes values (${number})`;
const FAIL = 'select 1 / 0';

/** Queries whose errors the handler catches, and the numbers that commit. Without numbers, the attempt must fail. */
const PROGRAMS: Readonly<Record<string, readonly [queries: string[], committed?: number[]]>> = {
  'a BEGIN that shares its query': [
    ['BEGIN; SHOW lock_timeout', put(1), 'COMMIT', 'BEGIN; select', put(2), 'ROLLBACK /* a */'],
    [1],
  ],
  'a COMMIT without a BEGIN': [
    [put(1), 'end work', put(2)],
    [1, 2],
  ],
  'a ROLLBACK right after a COMMIT': [['begin', put(1), 'commit', 'rollback'], [1]],
  'a ROLLBACK without a BEGIN': [[put(1), 'rollback', put(2)]],
  'a ROLLBACK of writes after a COMMIT': [['begin', 'commit', put(1), 'rollback'], [1]],
  'a ROLLBACK of a WITH after a COMMIT': [['begin', put(1), 'commit', 'with a as (select) table a', 'rollback'], [1]],
  'a ROLLBACK of reads after a COMMIT': [['begin', put(1), 'commit', 'select from writes', 'rollback'], [1]],
  'a BEGIN without an end': [['begin', put(1)]],
  'a BEGIN without an end around a COMMIT': [['begin', 'begin', put(1), 'commit']],
  'a BEGIN without an end that follows a write in its query': [[`${put(1)}; begin`]],
  'a BEGIN without an end or a write': [['begin', put(1), 'commit', 'begin read only', 'select from writes'], [1]],
  'a ROLLBACK after an inner COMMIT, and then a COMMIT': [
    ['begin', put(1), 'begin', put(2), 'commit', 'rollback', 'commit'],
  ],
  'such a ROLLBACK, and then further work and a ROLLBACK': [
    ['begin', 'begin', put(1), 'commit', 'rollback', 'select', 'rollback'],
  ],
  'such a ROLLBACK that ends the outer transaction': [
    ['begin', 'begin', put(1), 'commit', 'rollback', 'rollback', 'begin', put(2), 'commit', 'rollback'],
    [2],
  ],
  'a ROLLBACK of a BEGIN that follows a write in its query': [[`${put(1)}; begin`, 'rollback']],
  'a COMMIT of a failed transaction': [[put(1), 'begin', FAIL, 'commit', 'rollback']],
  'a savepoint without a BEGIN': [[put(1), 'savepoint a', put(2), FAIL, 'rollback to a'], [1]],
  'a return to a savepoint that a COMMIT has ended': [['savepoint a', put(1), 'commit', 'rollback to a']],
  'a return to a savepoint before the BEGIN': [
    ['begin', 'savepoint a', 'begin', 'rollback to a', 'commit', 'rollback to a'],
  ],
  'a read-only transaction and its chain': [
    ['begin read only', 'commit and chain', 'savepoint a', put(1), 'rollback to a', 'commit', put(2)],
    [2],
  ],
  'a chain after SET TRANSACTION': [['begin', 'set transaction read only', 'commit and chain', put(1), 'commit']],
  'a chain without a BEGIN': [[put(1), 'commit and chain']],
  'another isolation level': [['begin isolation level serializable', put(1), 'rollback']],
  'a prepared transaction': [[put(1), "prepare transaction 'a'"]],
  'a procedure that commits': [['savepoint a', `do $$ begin ${put(1)}; commit; end $$`, 'rollback to a']],
  'a syntax error after a savepoint': [['begin', `${put(1)}; savepoint a; not sql`, 'rollback to a', 'commit']],
  'another error after a savepoint': [['begin', `${put(1)}; savepoint a; ${FAIL}`, 'rollback to a', 'commit'], [1]],
  'CLOSE ALL': [[put(1), 'close all'], [1]],
  'backslashes that escape': [
    ['set local standard_conforming_strings = off', String.raw`select '\'; rollback; --'; ${put(1)}`],
    [1],
  ],
  'a change of that setting within a query': [[String.raw`set local standard_conforming_strings = off; select '\\'`]],
};

/** Declares the tests. `url` is that of the PhxQueue server. */
export function statementCases(url: string): void {
  /** `attempt` resolves to the numbers that a handler has committed, and to the code of the attempt's error. */
  async function setUp(t: ExecutionContext, config?: pg.PoolConfig) {
    const pool = await installedPool(t, undefined, config);
    await pool.query('create table writes (number integer)');
    const queue = await (await open(t, url)).createQueue<number>(newName(), SETTINGS);
    await queue.send(1);
    const message = await receiveOne(queue);
    let current: Handler;
    const handle = inbox.once(pool, (_, tx) => current(tx));
    const attempt = async (handler: Handler): Promise<{ committed: number[]; code?: unknown }> => {
      current = handler;
      const failure = await handle(message).then(
        () => ({}),
        (error) => ({ code: error.code ?? error.message }),
      );
      const take = `with gone as (delete from phxqueue.inbox), taken as (delete from writes returning *)
        select number from taken order by 1`;
      return { committed: (await pool.query(take)).rows.map(({ number }) => number), ...failure };
    };
    return { pool, queue, attempt };
  }
  const FAILED = { committed: [], code: 'rolled_back' };

  postgresTest("a handler's transaction commands keep their meaning, or fail the attempt", async (t) => {
    const { attempt } = await setUp(t);
    for (const [title, [queries, committed]] of Object.entries(PROGRAMS)) {
      const outcome = await attempt(async (tx) => {
        for (const text of queries) await tx.query(text).catch(() => undefined);
      });
      t.deepEqual(outcome, committed === undefined ? FAILED : { committed }, title);
    }
    const declined = await attempt(async (tx) => {
      await tx.query(`${put(1)}; rollback; ${put(2)}; rollback`);
      throw new Error('declined');
    });
    t.deepEqual(declined, { committed: [], code: 'declined' }, "the handler's own error");
  });

  postgresTest('a handler gets the results that a plain connection gives, in every form of query', async (t) => {
    const { pool, attempt } = await setUp(t, { max: 1 });
    class Tagged {
      get text(): string {
        return 'select 1 as a; select 2 as b';
      }
    }
    const describe = (result: pg.QueryResult | pg.QueryResult[]): unknown =>
      Array.isArray(result) ? result.map(describe) : [result.command, result.rowCount, result.rows];
    const queryAll = async (tx: pg.PoolClient): Promise<unknown[]> => {
      const calls: (() => Promise<pg.QueryResult>)[] = [
        () => tx.query('start transaction; ; select 1 as a; abort'),
        () => tx.query({ name: 'open', text: 'begin' }),
        () => tx.query({ name: 'undo', text: 'rollback' }),
        () => tx.query({ name: 'open' } as pg.QueryConfig),
        () => tx.query('select $1::text; select 2', ['a']),
        () => tx.query({ name: 'undo' } as pg.QueryConfig),
        () => tx.query({ text: "select $1::text, ';' as b", rowMode: 'array' }, ['a']),
        () => tx.query(new Tagged()),
        () => tx.query('-- nothing'),
        () => new Promise((resolve) => tx.query('select $1::int as a', [7], (_, result) => resolve(result))),
        async () => (await once(tx.query(new pg.Query('select 3 as a')), 'end'))[0],
      ];
      const results: unknown[] = [];
      for (const call of calls) results.push(await call().then(describe, ({ code }) => code));
      return results;
    };
    const plain = await pool.connect();
    const expected = await queryAll(plain);
    // The second connection has prepared no statement.
    plain.release(true);
    t.deepEqual(await attempt(async (tx) => t.deepEqual(await queryAll(tx), expected)), { committed: [] });
    const prepared = await pool.connect();
    await prepared.query({ name: 'cancel', text: 'rollback' }).finally(() => prepared.release());
    const outcome = await attempt(async (tx) => {
      await tx.query(`${put(1)}; commit; begin; ${put(2)}`);
      await tx.query({ name: 'cancel' } as pg.QueryConfig);
    });
    t.deepEqual(outcome, { committed: [1] }, 'a ROLLBACK that was prepared before');
  });

  postgresTest('the queries that a handler does not await commit with it, and later ones fail', async (t) => {
    const { attempt } = await setUp(t);
    const kept = gate<pg.PoolClient>();
    const outcome = await attempt((tx) => {
      for (const text of ['begin', put(1), 'rollback', put(2)]) void tx.query(text);
      tx.query(new pg.Query(put(3)));
      tx.query(put(4), () => void tx.query(put(5)));
      kept.open(tx);
    });
    t.deepEqual(outcome, { committed: [2, 3, 4, 5] });
    await t.throwsAsync((await kept.opened).query(put(6)), { message: /after its end/ });
  });

  postgresTest('a transaction command that the inbox cannot translate commits nothing', async (t) => {
    const { attempt } = await setUp(t);
    const ignore = (): void => undefined;
    const unseen = (tx: pg.PoolClient, text: string) =>
      Reflect.apply(pg.Client.prototype.query, tx, [text]).catch(ignore);
    const ways: Readonly<Record<string, Handler>> = {
      'a query object': (tx) => once(tx.query(new pg.Query(`rollback; ${put(3)}`)), 'error'),
      values: (tx) => tx.query('commit', [1]).catch(ignore),
      'a COMMIT that bypasses tx.query': (tx) => unseen(tx, 'commit'),
      'a chained COMMIT that bypasses it': (tx) => unseen(tx, 'commit and chain'),
      'a ROLLBACK that bypasses it': (tx) => Promise.all([unseen(tx, 'rollback'), unseen(tx, put(3))]),
      'a chained ROLLBACK that bypasses it': (tx) => unseen(tx, 'rollback and chain'),
    };
    for (const [title, way] of Object.entries(ways)) {
      const outcome = await attempt(async (tx) => {
        await tx.query(put(1));
        await way(tx);
        await tx.query(put(2));
      });
      t.deepEqual(outcome, FAILED, title);
    }
    const own_query = await attempt((tx) => Promise.all([unseen(tx, 'commit'), tx.query(put(1))]));
    t.deepEqual(own_query, FAILED, 'a query of the handler that waits behind the COMMIT');
    const inbox_query = await attempt((tx) => void unseen(tx, 'commit'));
    t.deepEqual(inbox_query, FAILED, 'a query of the inbox that waits behind the COMMIT');
  });

  postgresTest('a handler may reuse the object of a query that still waits for its turn', async (t) => {
    const { attempt } = await setUp(t);
    let text = '';
    const plain = { text };
    const with_getter = {
      get text() {
        return text;
      },
    };
    for (const [title, config] of Object.entries({ 'a property': plain, 'a getter': with_getter })) {
      const outcome = await attempt((tx) =>
        Promise.all(
          [1, 2, 3].map((number) => {
            text = put(number);
            plain.text = text;
            return tx.query(config);
          }),
        ),
      );
      t.deepEqual(outcome, { committed: [1, 2, 3] }, title);
    }
  });

  postgresTest("a handler's statements are split by the setting that its connection starts with", async (t) => {
    const { attempt } = await setUp(t, { options: '-c standard_conforming_strings=off' });
    t.deepEqual(await attempt((tx) => tx.query(String.raw`select '\'; rollback; --'; ${put(1)}`)), { committed: [1] });
  });

  postgresTest('PostgreSQL refuses a second statement that the lexer has missed', async (t) => {
    const client = await begin(t, await installedPool(t, undefined, { options: '-c standard_conforming_strings=off' }));
    const target = {
      client,
      standard_strings: true,
      isolation: 'read committed',
      checkOpen() {},
      explain: (error: unknown) => assert.fail(error as Error),
    };
    const { tx } = new HandlerQueries(target, () => undefined);
    await t.throwsAsync(tx.query(String.raw`select '\''; commit; --'`), { message: /multiple commands/ });
  });

  postgresTest('above read committed, a second delivery waits for the first one and is skipped', async (t) => {
    const { pool, queue } = await setUp(t, { options: '-c default_transaction_isolation=serializable' });
    const copy = { body: 1, headers: { 'outbox-id': 'a' } };
    await queue.sendBatch([copy, copy]);
    const waiting = "pg_stat_activity where datname = current_database() and wait_event = 'transactionid'";
    const handle = inbox.once(pool, async (_, tx) => {
      await tx.query(put(1));
      await until('the other delivery waits', async () => (await countRows(pool, waiting)) === 1);
    });
    await Promise.all([await receiveOne(queue), await receiveOne(queue)].map(handle));
    t.is(await countRows(pool, 'writes'), 1);
  });
}

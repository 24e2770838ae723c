/** What ends with a handler's transaction, compared with a plain connection. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { inbox } from '../../src/ts/postgres.js';
import { newName, open, SETTINGS } from '../sdk/client/fixture.js';
import { installedPool, postgresTest, receiveOne } from './fixture.js';

type Query = string | [text: string, ...values: unknown[]];

const SCHEMA = `create table notes (id serial, note text);
  create role scoped; grant all on notes, notes_id_seq to scoped;
  create table watched (n integer);
  create function watch() returns trigger language plpgsql as $$
    begin insert into public.notes (note) values ('trigger of ' || coalesce(current_setting('app.who', true), ''));
    return null; end $$;
  create constraint trigger watch after insert on watched initially deferred for each row execute function watch();
  create table early (n integer unique deferrable);
  create table parents (n integer primary key);
  create table children (n integer references parents initially deferred)`;
const note = (expression: string): string => `insert into public.notes (note) select ${expression}`;
const NOTE =
  note(`concat_ws(' ', current_user, session_user, current_setting('search_path'), current_setting('timezone'),
  nullif(current_setting('app.who', true), ''))`);
const WATCH = 'insert into watched values (1)';
const MOVE = ['insert into staged values (1)', note('count(*) from staged')];
const inTransaction = (...queries: Query[]): Query[] => ['begin', ...queries, 'commit'];
const thenNote = (...queries: Query[]): Query[] => [...inTransaction(...queries, NOTE), NOTE];
const twice = (queries: Query[]): Query[] => [...queries, ...queries];

/** Programs that write the same notes in a handler as on a plain connection. */
const ALIKE: Readonly<Record<string, Query[]>> = {
  'SET LOCAL': thenNote('set local search_path = other', 'SET LOCAL "App".who TO a', 'set local app.who = b'),
  'its special forms': thenNote(
    "set local time zone 'Asia/Tokyo'",
    "set local schema 'other'",
    'set local role scoped',
  ),
  'a local session user': ['set role scoped', ...thenNote('set local session authorization scoped')],
  set_config: thenNote([
    "select set_config($1::text, concat('a', 'b'), $2), set_config('role', 'scoped', true)",
    'app.who',
    true,
  ]),
  'set_config with a computed name': thenNote("select set_config(lower('SEARCH_PATH'), 'other', true)"),
  'a DO block': thenNote("do $$ begin set local search_path = other; perform set_config('app.who', 'a', true); end $$"),
  'SET before SET LOCAL': thenNote('set app.who = a', 'set local app.who = b'),
  'SET after SET LOCAL': thenNote('set local app.who = a', "select set_config('app.who', 'b', false)"),
  'a SET that is rolled back': thenNote(
    'set local app.who = a',
    'savepoint a',
    'set app.who = b',
    'savepoint a',
    'release a',
    'rollback to a',
  ),
  'RESET ALL': ['set app.who = a', ...thenNote('set local app.who = b', 'set local role scoped', 'reset all')],
  'a chain': ['begin', 'set local app.who = a', 'commit and chain', NOTE, 'commit'],
  'ON COMMIT DROP': twice(inTransaction('create temp table if not exists staged (n integer) on commit drop', ...MOVE)),
  'ON COMMIT DELETE ROWS': [
    'create temp table staged (n integer) on commit delete rows',
    ...twice(inTransaction(...MOVE)),
  ],
  'such a table of the transaction': twice(
    inTransaction('create table if not exists pg_temp."staged" (n integer) on commit delete rows', ...MOVE),
  ),
  'a table that keeps its rows': [
    ...inTransaction(
      'create temp table staged () on commit drop',
      'drop table staged',
      'create temp table staged (n integer)',
    ),
    ...twice(inTransaction(...MOVE)),
  ],
  cursors: [
    ...twice(inTransaction('declare "a""b" cursor for select 1', 'declare c cursor for select 1', 'close c')),
    ...inTransaction('declare held cursor with hold for select 1'),
    'close held',
    NOTE,
  ],
  'deferred triggers': [
    ...inTransaction(WATCH),
    ...inTransaction('set local app.who = a', WATCH, NOTE),
    ...inTransaction('set local app.who = b', WATCH),
  ],
  'a deferred trigger after a write without a BEGIN': [NOTE, ...thenNote('set local app.who = a', WATCH)],
  'SET CONSTRAINTS': [
    NOTE,
    ...inTransaction('set constraints all immediate'),
    ...inTransaction(
      WATCH,
      NOTE,
      'do $$ begin insert into early values (1), (1); exception when others then null; end $$',
    ),
  ],
  'a read-only session': [
    'set default_transaction_read_only = on',
    ...['begin read write', NOTE, 'commit'],
    ...inTransaction(`do $$ begin ${NOTE}; exception when read_only_sql_transaction then null; end $$`),
    'reset default_transaction_read_only',
  ],
};

/** Programs that use the inbox's transaction as the outer one, and their notes. */
const NESTED: Readonly<Record<string, readonly [Query[], string[]]>> = {
  'an outer setting': [
    ['set local app.who = a', ...inTransaction('set local app.who = b'), note("current_setting('app.who')")],
    ['a'],
  ],
  'a SET within an inner transaction': [
    [
      ...inTransaction('set local app.who = a', ...inTransaction('set app.who = b')),
      note("current_setting('app.who')"),
    ],
    ['b'],
  ],
  'outer rows': [
    [
      'create temp table staged (n integer) on commit delete rows',
      ...MOVE,
      ...inTransaction('create temp table if not exists staged () on commit delete rows'),
      ...MOVE,
    ],
    ['1', '2'],
  ],
  'an outer trigger': [
    [WATCH, ...inTransaction("set local lock_timeout = '1h'"), note("'first'")],
    ['first', 'trigger of '],
  ],
  'outer modes of constraints': [
    [
      'set constraints watch immediate -- at once',
      ...inTransaction('set constraints all deferred'),
      WATCH,
      note("'last'"),
    ],
    ['trigger of ', 'last'],
  ],
  'a DO block that sets such modes': [
    [
      `do $$ begin set constraints all deferred; ${note("'once'")}; end $$`,
      ...inTransaction('set local app.who = a'),
      'select',
    ],
    ['once'],
  ],
  'a check that a later write satisfies': [
    [
      ...inTransaction('insert into children values (1)'),
      'insert into parents values (1)',
      'delete from children; delete from parents',
      note("'done'"),
    ],
    ['done'],
  ],
  'a SET that an inner transaction rolls back': [
    [
      ...inTransaction('set local app.who = a', 'begin', 'set app.who = b', 'rollback'),
      note("current_setting('app.who')"),
    ],
    [''],
  ],
  'a pending check of a table, in a database without deferrable triggers': [
    [
      'savepoint a; drop trigger watch on watched',
      ...inTransaction(
        'create temp table own (n integer unique initially deferred) on commit drop',
        'insert into own values (1), (1)',
        'delete from own',
      ),
      'rollback to a',
      note("'done'"),
    ],
    ['done'],
  ],
};

async function runAll(connection: pg.PoolClient, queries: readonly Query[]): Promise<void> {
  for (const query of queries) {
    const [text, ...values] = typeof query === 'string' ? [query] : query;
    await connection.query(text, values);
  }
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
      await pool.query('reset session authorization; reset all; discard temp; delete from phxqueue.inbox');
      return result;
    };
    return { pool, attempt };
  }

  postgresTest("a handler's COMMIT ends its local settings, tables, cursors and deferred triggers", async (t) => {
    const { pool, attempt } = await setUp(t);
    await pool.query(SCHEMA);
    const takeNotes = async (): Promise<string[]> => {
      const { rows } = await pool.query(
        'with taken as (delete from notes returning *) select note from taken order by id',
      );
      return rows.map((row) => row.note);
    };
    const notesOf = async (queries: readonly Query[]): Promise<unknown> =>
      attempt((tx) => runAll(tx, queries)).then(takeNotes, String);
    for (const [title, queries] of Object.entries(ALIKE)) {
      const plain = await pool.connect();
      await runAll(plain, [...queries, 'discard all']).finally(() => plain.release());
      const expected = await takeNotes();
      t.not(expected.length, 0, title);
      t.deepEqual(await notesOf(queries), expected, title);
    }
    for (const [title, [queries, notes]] of Object.entries(NESTED)) t.deepEqual(await notesOf(queries), notes, title);
  });

  postgresTest(
    'an advisory lock that a handler releases after its COMMIT lasts until the writes are visible',
    async (t) => {
      const { pool, attempt } = await setUp(t);
      for (const key of ['-5000000000', '1, -2']) {
        const isFree = async (): Promise<boolean> =>
          (await pool.query(`select pg_try_advisory_xact_lock(${key}) as is_free`)).rows[0].is_free;
        for (const mode of ['', '_shared']) {
          await attempt(async (tx) => {
            await tx.query(`select pg_advisory_lock${mode}(${key})`);
            await tx.query(`begin; commit; select pg_advisory_unlock${mode}(${key})`);
            t.false(await isFree(), 'before the commit');
          });
          t.true(await isFree(), 'after the commit');
        }
      }
    },
  );

  postgresTest('a handler fails clearly if its transaction needs a snapshot or a level of its own', async (t) => {
    const { pool, attempt } = await setUp(t, 'repeatable read');
    await pool.query('create table counts as select 0 as n');
    const fails = (queries: string[], message: RegExp) =>
      t.throwsAsync(
        attempt((tx) => runAll(tx, queries)),
        { code: 'rolled_back', message },
      );
    const setLevel = (level: string): string => `set session characteristics as transaction isolation level ${level}`;
    await fails([setLevel('serializable'), 'begin', 'commit'], /default_transaction_isolation/);
    await attempt((tx) => runAll(tx, [setLevel('read committed'), 'begin', 'commit']));
    await fails(['begin', 'lock counts', 'select from counts', 'commit'], /older than the handler's lock/);
    await fails(['select pg_advisory_lock(1)', 'begin', 'select from counts', 'commit'], /older than/);
    await attempt((tx) => runAll(tx, inTransaction('lock counts', 'select from counts for update')));
    const codes: unknown[] = [];
    const conflict = (tries: number) =>
      attempt(async (tx) => {
        await pool.query('update counts set n = n + 1');
        for (let count = 0; count < tries; count += 1) {
          await tx.query('begin; update counts set n = 0').catch(({ code }) => codes.push(code));
          await tx.query('rollback');
        }
      });
    await conflict(1);
    await t.throwsAsync(conflict(2), { message: /serialization failure has recurred/ });
    t.deepEqual(codes, ['40001', '40001', 'rolled_back']);
  });
}

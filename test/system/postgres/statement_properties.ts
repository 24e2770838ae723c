/** Generated programs, which a handler of the inbox and a plain connection must commit alike. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import { inbox } from '../../../src/ts/postgres.js';
import {
  installedPool,
  newDatabase,
  openPool,
  ownPostgres,
  poolerTest,
  postgresTest,
  receiveOne,
  startPooler,
} from '../../postgres/fixture.js';
import { newName, open, SETTINGS } from '../../sdk/client/fixture.js';
import { fc } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';

const PROGRAMS = IS_SOAK ? 200 : 30;

/** A statement with its meaning, so that the plain connection needs no lexer. `#` stands for a number of its own. */
interface Statement {
  readonly kind: 'begin' | 'commit' | 'rollback' | 'savepoint' | 'other';
  readonly text: string;
}

/** One call of `query`. The handler catches its error. */
interface Query {
  readonly statements: Statement[];
  readonly comment: string;
  readonly form: (typeof FORMS)[number];
}

const FORMS = ['text', 'config', 'callback', 'not awaited'] as const;
const COMMENTS = ['', '', " /*route='pay'*/ ", ' /* ; /* commit; */ rollback; */ ', " -- it's; end\n"];

const oneOf = (kind: Statement['kind'], ...texts: string[]): fc.Arbitrary<Statement> =>
  fc.constantFrom(...texts).map((text) => ({ kind, text }));
const write = oneOf(
  'other',
  'insert into writes values (#)',
  "insert into writes values (#, 'a''; rollback; --')",
  String.raw`insert into writes values (#, E'\'; commit; \\'), (#, '\')`,
  'insert into writes select #, $a$ $$; end; $a$ as "; commit"',
  'do $$ begin insert into writes values (#); end $$',
  'create or replace procedure put() begin atomic insert into writes values (#); end; call put()',
);
const error = oneOf(
  'other',
  'select 1 / 0',
  'select 1 / 0',
  'not sql',
  'do $$ begin insert into writes values (#); commit; end $$',
);
const begin = oneOf('begin', 'BEGIN', 'begin work', 'start transaction', 'begin read write');
const commit = oneOf('commit', 'COMMIT', 'end', 'commit transaction and no chain');
const rollback = oneOf('rollback', 'ROLLBACK', 'abort work');
const chain = fc.oneof(oneOf('commit', 'commit and chain'), oneOf('rollback', 'rollback and chain'));
const name = fc.constantFrom('a', 'phxqueue_handler');
const savepoint = (command: string, named: string): Statement => ({ kind: 'savepoint', text: `${command} ${named}` });
const stray = fc.oneof(
  ...[error, begin, commit, rollback, chain, oneOf('begin', 'begin read only')],
  fc.tuple(fc.constantFrom('savepoint', 'release', 'rollback to'), name).map((parts) => savepoint(...parts)),
);

/** Mostly well-formed transactions, with a stray statement here and there. Null ends a query. */
function steps(depth: number): fc.Arbitrary<(Statement | null)[]> {
  const choices: fc.WeightedArbitrary<(Statement | null)[]>[] = [
    { weight: 8, arbitrary: fc.tuple(write) },
    { weight: 1, arbitrary: fc.tuple(stray) },
  ];
  if (depth < 3) {
    const inner = steps(depth + 1);
    const block = (...parts: fc.Arbitrary<Statement | null | (Statement | null)[]>[]) =>
      fc.tuple(...parts).map((each) => each.flat());
    const cut = fc.constant(null);
    choices.push(
      { weight: 6, arbitrary: block(cut, begin, inner, fc.oneof(commit, rollback)) },
      { weight: 2, arbitrary: block(cut, begin, inner, cut, error, cut, rollback) },
      { weight: 2, arbitrary: block(cut, begin, inner, chain, inner, fc.oneof(commit, rollback)) },
    );
    const guarded = fc.tuple(name, inner, fc.constantFrom('release', 'rollback to'));
    const arbitrary = guarded.map(([named, body, end]) => [
      savepoint('savepoint', named),
      ...body,
      savepoint(end, named),
    ]);
    if (depth > 0) choices.push({ weight: 3, arbitrary });
  }
  return fc.array(fc.oneof(...choices), { minLength: 1, maxLength: depth === 0 ? 3 : 2 }).map((each) => each.flat());
}

const styles = fc.array(
  fc.record({ is_joined: fc.boolean(), comment: fc.constantFrom(...COMMENTS), form: fc.constantFrom(...FORMS) }),
  { minLength: 7, maxLength: 7 },
);
const programs = fc.tuple(steps(0), styles).map(([all, given]) => {
  const queries: Query[] = [];
  for (const [at, statement] of all.entries()) {
    const style = given[at % given.length];
    if (statement === null || style === undefined) continue;
    if (!style.is_joined || !all[at - 1]) queries.push({ statements: [], comment: style.comment, form: style.form });
    queries.at(-1)?.statements.push({ kind: statement.kind, text: statement.text.replaceAll('#', String(at)) });
  }
  return queries;
});

const join = (texts: readonly string[], comment: string): string => comment + texts.join(`${comment};`) + comment;

async function runInHandler(tx: pg.PoolClient, program: readonly Query[]): Promise<void> {
  for (const { statements, comment, form } of program) {
    const text = join(
      statements.map((statement) => statement.text),
      comment,
    );
    if (form === 'callback') await new Promise((resolve) => tx.query(text, resolve));
    else if (form === 'not awaited') tx.query(text).catch(() => undefined);
    else await tx.query(form === 'text' ? text : { text, values: [] }).catch(() => undefined);
  }
}

/** What a plain connection sends for a statement if `depth` transactions are open, and the depth afterwards. */
function plainly({ kind, text }: Statement, depth: number): { texts: string[]; depth: number } {
  if (kind === 'begin') {
    return { texts: depth === 0 ? [text] : [`savepoint level_${depth + 1}`, text], depth: depth + 1 };
  }
  if (kind !== 'commit' && kind !== 'rollback') return { texts: text.split(/(?<=end); (?=call)/), depth };
  const is_chained = text.endsWith('and chain');
  const after = is_chained ? depth : Math.max(depth - 1, 0);
  if (depth <= 1) return { texts: [text], depth: after };
  const level = `level_${depth}`;
  const texts = [kind === 'rollback' && `rollback to ${level}`, `release ${level}`, is_chained && `savepoint ${level}`];
  return { texts: texts.filter((each) => each !== false), depth: after };
}

/** Resolves to false if the program uses a savepoint outside its transactions, which only the inbox allows. */
async function runPlainly(connection: pg.PoolClient, program: readonly Query[]): Promise<boolean> {
  let [depth, completed, is_comparable] = [0, 0, true];
  const count = (): number => (completed += 1);
  connection.connection.on('commandComplete', count);
  for (const { statements, comment } of program) {
    let planned_depth = depth;
    const plan = statements.map((statement) => {
      const step = plainly(statement, planned_depth);
      planned_depth = step.depth;
      return { kind: statement.kind, ...step };
    });
    completed = 0;
    await connection
      .query(
        join(
          plan.flatMap(({ texts }) => texts),
          comment,
        ),
      )
      .catch(() => undefined);
    for (const step of plan) {
      if (step.kind === 'savepoint' && depth === 0) is_comparable = false;
      completed -= step.texts.length;
      if (completed < 0) break;
      depth = step.depth;
    }
  }
  connection.connection.off('commandComplete', count);
  await connection.query('rollback');
  return is_comparable;
}

/** Declares the tests. `url` is that of the PhxQueue server. */
export function statementProperties(url: string): void {
  async function compare(t: ExecutionContext, level: string, direct: string, of_inbox: string): Promise<void> {
    const owner = await installedPool(t, direct);
    await owner.query(`create table writes (number integer, note text); do $$ begin execute format(
      'alter database %I set default_transaction_isolation = %L', current_database(), '${level}'); end $$`);
    const [pool, plain] = [openPool(t, of_inbox), await openPool(t, direct).connect()];
    t.teardown(() => plain.release());
    t.deepEqual((await pool.query('show transaction_isolation')).rows, [{ transaction_isolation: level }]);
    const queue = await (await open(t, url)).createQueue<number>(newName(), SETTINGS);
    await queue.send(1);
    const message = await receiveOne(queue);
    const takeWrites = async (): Promise<unknown[]> => {
      const take = `with gone as (delete from phxqueue.inbox), taken as (delete from writes returning *)
        select * from taken order by 1, 2`;
      return (await owner.query(take)).rows;
    };
    let current: readonly Query[] = [];
    const handle = inbox.once(pool, (_, tx) => runInHandler(tx, current));
    const seen = { programs: 0, committed: 0, with_rollback: 0 };
    const property = fc.asyncProperty(programs, async (program) => {
      const is_comparable = await runPlainly(plain, program);
      const kept = await takeWrites();
      fc.pre(is_comparable);
      current = program;
      const has_committed = await handle(message).then(
        () => true,
        () => false,
      );
      // The message is delivered again.
      if (has_committed) await handle(message);
      const written = await takeWrites();
      seen.programs += 1;
      if (has_committed && kept.length > 0) seen.committed += 1;
      const rolls_back = program.some(({ statements }) => statements.some(({ kind }) => kind === 'rollback'));
      if (has_committed && rolls_back) seen.with_rollback += 1;
      return JSON.stringify(written) === JSON.stringify(has_committed ? kept : []);
    });
    await fc.assert(property, { numRuns: PROGRAMS });
    t.log(seen);
    t.true(seen.committed >= 0.3 * seen.programs, 'many programs commit writes');
    t.true(seen.with_rollback >= 0.15 * seen.programs, 'some commit around a rollback');
  }

  for (const level of ['read committed', 'repeatable read', 'serializable']) {
    const title = `at ${level}, the inbox commits once what a plain connection keeps, or nothing`;
    postgresTest(title, async (t) => {
      const database = await newDatabase();
      await compare(t, level, database, database);
    });
    poolerTest(`${title}, behind a transaction pooler`, async (t) => {
      const postgres = await ownPostgres(t, { fsync: 'off' });
      await compare(t, level, postgres.url(), await startPooler(postgres, 3));
    });
  }
}

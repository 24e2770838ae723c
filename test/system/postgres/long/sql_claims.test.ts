/** Runs the manual's two statements for SQL callers, with a fault in the work of the first delivery. */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { installedPool, postgresTest } from '../../../postgres/fixture.js';
import { BOOKINGS } from '../claim_table.js';

const MANUAL = readFileSync('docs/reference/postgres.md', 'utf8');
const [BEGIN = '', FINISH = ''] = MANUAL.match(/^select phxqueue\.(begin|finish)_claim\(.*?;$/gms) ?? [];
const OLDER_FORMS = readFileSync('docs/reference/older-forms.md', 'utf8');
const [CLAIM = '', CHECK = ''] = OLDER_FORMS.match(/^select (phxqueue\.claim|strpos)\(.*?;$/gms) ?? [];
/** The statements of the work, whose errors it catches, and whether the first delivery may commit. */
const CASES: [string[], boolean][] = [
  [[], true],
  [['savepoint own', 'select 1 / 0', 'rollback to own'], true],
  [['select 1 / 0'], false],
  [['rollback'], false],
  [['rollback', 'begin'], false],
  [['rollback to earlier'], false],
];

type Query = (
  text: string,
  values: string[],
) => Promise<Partial<Record<'is_new' | 'outcome' | 'claim' | 'is_intact', unknown>> | undefined>;

/** For each form: whether a claim is new, and whether it may commit. */
const FORMS: Record<
  string,
  Record<'begin' | 'finish', (query: Query, id: string, marker: string) => Promise<unknown>>
> = {
  begin_claim: {
    begin: async (query, id, marker) => (await query(BEGIN, [id, marker]))?.is_new,
    finish: async (query, id, marker) => (await query(FINISH, [id, marker]))?.outcome !== 'rolled_back',
  },
  claim: {
    begin: async (query, id, marker) => (await query(CLAIM, [id, marker]))?.claim,
    finish: async (query, _, marker) => (await query(CHECK, [marker]))?.is_intact,
  },
};

for (const [name, { begin, finish }] of Object.entries(FORMS)) {
  postgresTest(`a caller of the SQL function ${name} notices each lost claim, and books once`, async (t) => {
    const tx = await (await installedPool(t)).connect();
    const query: Query = async (text, values) => (await tx.query(text, values)).rows[0];
    async function deliver(id: string, statements: string[]): Promise<boolean> {
      const marker = randomUUID();
      let is_intact = true;
      await tx.query('begin; savepoint earlier');
      if (await begin(query, id, marker)) {
        await tx.query('insert into bookings values ($1)', [id]);
        for (const each of statements) await tx.query(each).catch(() => undefined);
        is_intact = (await finish(query, id, marker).catch(() => false)) === true;
      }
      await tx.query(is_intact ? 'commit' : 'rollback');
      return is_intact;
    }
    try {
      await tx.query(BOOKINGS);
      for (const [statements, commits] of CASES) {
        const id = randomUUID();
        t.deepEqual([await deliver(id, statements), await deliver(id, [])], [commits, true], statements.join());
        t.is((await tx.query('select from bookings where note = $1', [id])).rowCount, 1);
      }
    } finally {
      tx.release();
    }
  });
}

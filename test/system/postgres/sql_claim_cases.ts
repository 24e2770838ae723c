/** The SQL functions `begin_claim` and `finish_claim`, and the mark on a claim that commits before its work has ended. */
import { randomUUID } from 'node:crypto';
import type { ExecutionContext } from 'ava';
import { installedPool, postgresTest } from '../../postgres/fixture.js';

const UNFINISHED = { code: '55000', message: /ran COMMIT itself, and has not finished/ };

/** Returns a connection, and functions that claim the message `id` on it. */
async function setUp(t: ExecutionContext, id = 'own older') {
  const tx = await (await installedPool(t)).connect();
  t.teardown(() => tx.release());
  const call = async (text: string, ...values: string[]) => (await tx.query(`select ${text} as r`, values)).rows[0].r;
  /** Resolves to whether the claim is new, and to the function that finishes it. */
  async function beginClaim(name = '') {
    const values = [id, randomUUID(), name];
    const is_new = await call("phxqueue.begin_claim('orders', 'default', $1, $2, $3, step => 'book')", ...values);
    return { is_new, finish: () => call("phxqueue.finish_claim('orders', 'default', $1, $2, $3, 'book')", ...values) };
  }
  const claim = (name = '') => call("phxqueue.claim('orders', 'default', $1, $2, step => 'book')", id, name);
  return { tx, call, beginClaim, claim };
}

/** Declares the tests. */
export function sqlClaimCases(): void {
  for (const [work, outcome, is_claimed] of [
    ['select 1', 'intact', true],
    ['set constraints all immediate', 'intact', true],
    ['commit', 'committed', true],
    ['commit; begin', 'committed', true],
    ['rollback; begin', 'rolled_back', false],
    ['rollback to earlier', 'rolled_back', false],
  ] as const) {
    postgresTest(`finish_claim returns ${outcome} after the work "${work}"`, async (t) => {
      const { tx, beginClaim, claim } = await setUp(t);
      await tx.query('begin; savepoint earlier');
      const { is_new, finish } = await beginClaim();
      await tx.query(work);
      t.deepEqual([is_new, await finish()], [true, outcome]);
      await tx.query('commit');
      t.is(await claim(), !is_claimed);
    });
  }

  postgresTest('no later claim skips one that has committed before its work ended', async (t) => {
    const { tx, beginClaim, claim } = await setUp(t);
    await tx.query('begin');
    await (await beginClaim('debit')).finish();
    await beginClaim('credit');
    await claim('fee');
    await tx.query('commit');
    await t.throwsAsync(beginClaim('credit'), UNFINISHED);
    await t.throwsAsync(claim('credit'), UNFINISHED);
    t.deepEqual([await claim('debit'), await claim('fee')], [false, false]);
  });

  postgresTest('a claim stays unfinished if the writes after its early commit roll back', async (t) => {
    const { tx, beginClaim, claim } = await setUp(t);
    await tx.query('begin');
    const { finish } = await beginClaim();
    await tx.query('commit; begin');
    await finish();
    await tx.query('rollback');
    await t.throwsAsync(claim(), UNFINISHED);
  });

  postgresTest('a delivery whose claim was rolled back cannot finish that of another', async (t) => {
    const { tx, beginClaim, claim } = await setUp(t);
    await tx.query('begin');
    const first = await beginClaim();
    await tx.query('rollback; begin');
    await beginClaim();
    await tx.query('commit');
    t.is(await first.finish(), 'rolled_back');
    await t.throwsAsync(claim(), UNFINISHED);
  });

  postgresTest('a repeated claim passes its marker to no other claim', async (t) => {
    const { tx, beginClaim, claim } = await setUp(t);
    await claim('debit');
    await tx.query('begin');
    t.false((await beginClaim('debit')).is_new);
    await claim('credit');
    await tx.query('commit');
    t.false(await claim('credit'));
  });

  postgresTest('claims that are copied back into the inbox stay finished', async (t) => {
    const { tx, beginClaim, claim } = await setUp(t);
    await tx.query('begin');
    await (await beginClaim()).finish();
    await tx.query('commit');
    await tx.query('create table dump as table phxqueue.inbox; truncate phxqueue.inbox');
    await tx.query('insert into phxqueue.inbox table dump');
    t.false(await claim());
  });

  postgresTest('begin_claim refuses an empty marker', async (t) => {
    const { call } = await setUp(t);
    for (const marker of ["''", 'null']) {
      await t.throwsAsync(call(`phxqueue.begin_claim('orders', 'default', 'id', ${marker})`), { code: '22023' });
    }
  });
}

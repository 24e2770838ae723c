/** `ClaimSQL` and `ClaimPgx`. long/claim_rows.test.ts runs the common rows with the other clients. */
import { releasedSchema } from '../../postgres/fixture.js';
import { CREDIT, claimRowsTest, DEBIT, type Row, send } from './claim_rows.js';
import { DRIVERS, goTest, PATIENT } from './fixture.js';

const GO_ROWS: readonly Row[] = [
  ...['panic', 'Goexit'].flatMap((exit): Row[] => [
    { title: `work ends with ${exit}`, claims: [[DEBIT, exit]], outcomes: 'exited ran' },
    { title: `work commits before ${exit}`, claims: [[DEBIT, 'commit', exit]], outcomes: 'exited partly_committed' },
  ]),
  { title: 'work ends with tx.Commit', claims: [[DEBIT, CREDIT, 'tx.Commit']], outcomes: 'rolled_back skipped' },
  { title: 'work writes after tx.Commit', claims: [[DEBIT, 'tx.Commit', CREDIT]], outcomes: 'broken partly_committed' },
  { title: 'work ends with tx.Rollback', claims: [[DEBIT, 'tx.Rollback']], outcomes: 'rolled_back ran' },
];

for (const driver of DRIVERS) {
  claimRowsTest(`${driver}: a claim books once, or its message is a dead letter that names it`, driver, GO_ROWS);
}

goTest(
  'a claim books once on a schema without finish_claim',
  async (t, scene) => {
    await scene.pool.query(`drop schema phxqueue cascade; ${releasedSchema('0.7.0')}`);
    await scene.start('pgx', 'script');
    const attempts = [[[DEBIT, 'rollback']], [[DEBIT, CREDIT]]];
    await scene.queue.result(await send(scene, { attempts, catches: true, serializable: false }), PATIENT);
    t.deepEqual(await scene.effects(), ['debit worker', 'credit worker']);
  },
  { nodes: 1 },
);

/** Generated workflows with undos leave right ledgers, whatever disturbs them. */
import test from 'ava';
import { sharedServer } from '../../../../support/node.js';
import { SEED } from '../../../../support/seeded.js';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import { runTrees } from '../undos/campaign.js';
import { countCases } from '../undos/cases.js';
import { CLIENTS } from '../worker_process.js';

const url = await sharedServer();

for (const [at, { name, can_run, ...client }] of CLIENTS.entries()) {
  const declare = can_run ? test.serial : test.serial.skip;
  declare(
    `${name}: an acknowledged workflow has each effect once, and an aborted one has undone its steps`,
    async (t) => {
      t.timeout(10 * TEST_TIMEOUT_MS);
      const { histories, violations } = await runTrees(t, url, {
        seed: SEED + 2 * at,
        waves: 20,
        ...client,
      });
      const cases = Object.entries(countCases(histories));
      t.log(cases.map(([what, count]) => `${count} ${what}`).join(', '));
      t.deepEqual(violations, []);
      t.deepEqual(
        cases.filter(([, count]) => count === 0),
        [],
      );
    },
  );
}

/** Generated sagas have the right effects through lost leases, aborts and redrives. The soak runs many more of them. */
import test from 'ava';
import { sharedServer } from '../../../support/node.js';
import { SEED } from '../../../support/seeded.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { findWrongEffects } from './effects.js';
import { CASES, runSagas } from './saga_campaign.js';
import { CLIENTS } from './worker_process.js';

const url = await sharedServer();

for (const [at, { name, can_run, ...client }] of CLIENTS.entries()) {
  const declare = can_run ? test.serial : test.serial.skip;
  declare(`${name}: no saga compensates without a cause, or works after its abort or its replacement`, async (t) => {
    if (IS_SOAK) t.timeout(10 * TEST_TIMEOUT_MS);
    const report = await runSagas(t, url, { seed: SEED + at, waves: IS_SOAK ? 30 : 1, ...client });
    const runs = report.events.filter(({ event }) => event === 'start');
    t.log(`${runs.length} runs, with ${[...report.cases].join(', ')}`);
    t.true(
      runs.some(({ operations = 0 }) => operations > 0),
      'some runs have followed an operation',
    );
    t.deepEqual(findWrongEffects(report), []);
    if (IS_SOAK) t.deepEqual(report.cases, new Set(CASES));
  });
}

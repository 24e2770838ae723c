/** Runs the short campaign. */
import test from 'ava';
import { mutatedFiles } from '../../support/mutants.js';
import { campaign, campaignTest, IGNORED_LEASE } from './campaign_setup.js';

campaignTest(
  'three nodes keep their guarantees through partitions, a power cut, disk faults and a wrong clock',
  async (t) => {
    const { violations, effects } = await campaign(t, ['--short']);
    t.deepEqual(violations, []);
    t.true((effects['packets dropped'] ?? 0) > 0, 'the partitions have dropped packets');
  },
);

test('the mutant of the lease applies to the compiled code', (t) => {
  t.notThrows(() => mutatedFiles(IGNORED_LEASE));
});

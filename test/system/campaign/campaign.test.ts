/** Runs the short campaign. */
import test from 'ava';
import { mutatedFiles } from '../../support/mutants.js';
import { campaign, campaignTest, IGNORED_LEASE } from './campaign_setup.js';

campaignTest(
  'three nodes keep their guarantees through partitions, a power cut, disk faults and a wrong clock',
  async (t) => {
    const { violations, effects, traffic } = await campaign(t, ['--short']);
    t.deepEqual(violations, []);
    t.true((effects['packets dropped'] ?? 0) > 0, 'the partitions have dropped packets');
    t.log(traffic);
    t.true((traffic?.steady.met_faults ?? 0) > 0, 'the faults have met a load');
    t.true((traffic?.backlog.delivered ?? 0) > 0, 'a backlog has drained');
  },
);

test('the mutant of the lease applies to the compiled code', (t) => {
  t.notThrows(() => mutatedFiles(IGNORED_LEASE));
});

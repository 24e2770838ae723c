import { backupCampaign, backupCampaignTest } from '../campaign_setup.js';

const BUCKET_FAULTS = ['killed bucket', 'stalled bucket', 'full bucket', 'rotated key'];
const FAULTS = [...BUCKET_FAULTS, 'restarted follower', 'killed follower', 'stalled follower', 'killed node'];

backupCampaignTest('restores are right after faults of the bucket, the follower and a node', async (t) => {
  const args = ['--restores', '3', '--backlog', '16', '--faults', ...FAULTS];
  const { violations, rounds, restores, spans, bases } = await backupCampaign(t, args);
  t.deepEqual(violations, []);
  // Each fault must have had its effect, and each restore something to show.
  for (const { faults, age_ms_max } of rounds.slice(0, BUCKET_FAULTS.length)) t.true(age_ms_max > 2_000, faults.join());
  t.true(spans > 1);
  t.is(bases, 1, 'each restarted follower continues');
  t.is(restores.length, 4);
  t.true(restores.some(({ worked, untouched }) => worked < untouched));
});

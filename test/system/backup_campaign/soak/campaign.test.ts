/** Runs backup campaigns with random faults, and shows that they can fail. */
import { cpSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { copyProject } from '../../../support/mutants.js';
import { SEED } from '../../../support/seeded.js';
import { backupCampaign, backupCampaignTest } from '../campaign_setup.js';
import { MUTANTS } from '../mutants.js';

// A short `--keep` adds changes of the series and pruning. `--bulk` adds checkpoints, and marks that need several objects.
for (const [index, flags] of ['--keep 7d', '--keep 40s', '--bulk'].entries()) {
  backupCampaignTest(`restores are right after 20 rounds of faults, with ${flags}`, async (t) => {
    const report = await backupCampaign(t, ['--seed', `${SEED + index}`, '--rounds', '20', ...flags.split(' ')]);
    t.log(JSON.stringify(report));
    t.deepEqual(report.violations, []);
  });
}

for (const mutant of MUTANTS) {
  backupCampaignTest(`a backup campaign catches: ${mutant.name}`, async (t) => {
    const cwd = copyProject(t, mutant);
    // These find the installed S3 server. A script does not run through a link.
    cpSync('scripts', join(cwd, 'scripts'), { recursive: true });
    symlinkSync(resolve('target'), join(cwd, 'target'));
    const { violations } = await backupCampaign(t, ['--faults', 'stalled bucket', '--restores', '0'], cwd);
    t.regex(violations.join('\n'), mutant.violation);
  });
}

/** Runs campaigns, and shows that they can fail. `PHXQUEUE_TEST_FAULTS` changes the length of each long one. */
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { HAS_GO } from '../../../../harness/go.js';
import { POSTGRES } from '../../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../../harness/python.js';
import { PREVIOUS } from '../../../compat/names/releases.js';
import { releaseBuild } from '../../../compat/release_build.js';
import { scratchFolder } from '../../../support/folders.js';
import { copyProject } from '../../../support/mutants.js';
import { campaign, campaignTest, IGNORED_LEASE, TIMEOUT_MS } from '../campaign_setup.js';
import type { Report } from '../run.js';

const FAULTS = process.env['PHXQUEUE_TEST_FAULTS'] ?? '100';
const LOSS = /probe.* is (?:lost|missing)/;
/** The first violation ends the faults, so one in the traffic could keep the probe from finding its own. */
const ONLY_PROBE = ['--short', '--rate', '0', '--backlog', '0'];

/** Runs a campaign that must fail, and deletes its logs. */
async function violations(t: ExecutionContext, args: readonly string[]): Promise<string> {
  return (await campaign(t, [...ONLY_PROBE, ...args], { TMPDIR: scratchFolder(t) })).violations.join('\n');
}

async function assertClean(t: ExecutionContext, args: readonly string[]): Promise<Report> {
  const report = await campaign(t, ['--faults', FAULTS, ...args]);
  t.log(JSON.stringify(report, null, 1));
  t.deepEqual(report.violations, []);
  t.deepEqual(report.logged_errors, []);
  return report;
}

// It comes first, because a soak of a few hours ends before the last of the long campaigns.
campaignTest('power cuts lose nothing while the logs overlap their syncs', async (t) => {
  const kinds = ['power cut of a node', 'power cut of the majority', 'power cut of all nodes'];
  const args = ['--short', '--rate', '500', '--sync-ms', '20', '--faults', '9', '--kinds', ...kinds];
  const report = await campaign(t, args);
  t.log(report.faults, report.effects);
  t.deepEqual(report.violations, []);
  t.true((report.effects['syncs overlapped'] ?? 0) > 0, 'syncs have overlapped');
});

// The long campaign has parts, because two cores cannot carry all workloads at once.
campaignTest(`dead letters, sagas and priorities keep their guarantees through ${FAULTS} faults`, (t) =>
  assertClean(t, ['--one-store', '--workloads', 'dead_letter_queue', 'sagas', 'priorities']),
);

campaignTest(`orders, deduplication and delays keep their guarantees through ${FAULTS} faults`, (t) =>
  assertClean(t, ['--one-store', '--workloads', 'orders', 'dedup', 'delays']),
);

campaignTest(`workers of two releases in one group keep the guarantees through ${FAULTS} faults`, async (t) => {
  t.timeout(TIMEOUT_MS);
  const checkouts = [await releaseBuild(PREVIOUS)];
  const args = ['--one-store', '--workloads', 'orders', 'dedup', 'priorities', '--released-workers', ...checkouts];
  const { effects } = await assertClean(t, args);
  for (const worker of [PREVIOUS, 'stream']) t.truthy(effects[`messages handled by worker-${worker}`], worker);
});

campaignTest(`moves, backups, the outbox and Python keep their guarantees through ${FAULTS} faults`, (t) => {
  const optional = [...(POSTGRES === undefined ? [] : ['payments']), ...(HAS_PYTHON ? ['python_sends'] : [])];
  return assertClean(t, ['--small-second-store', '--workloads', 'backups', 'moves', ...optional]);
});

if (HAS_GO) {
  campaignTest(`Go senders and workers keep their guarantees through ${FAULTS} faults`, (t) =>
    assertClean(t, ['--one-store', '--workloads', 'parcels']),
  );
}

campaignTest('a campaign catches a log that skips its sync', async (t) => {
  // The kernel may write some data back by itself. The nodes then notice their loss and refuse to vote, which does not
  // show that the probe would find a lost message.
  let found = '';
  for (let tries = 0; tries < 5 && !LOSS.test(found); tries += 1) {
    if (tries > 0) t.regex(found, /voters have empty, stale or damaged data folders/);
    found = await violations(t, ['--skip-syncs', '--faults', '3', '--kinds', 'power cut of all nodes']);
  }
  t.regex(found, LOSS);
});

campaignTest('a campaign catches a master that ignores its lease', async (t) => {
  const program = join(copyProject(t, IGNORED_LEASE), 'bin', 'phxqueue');
  t.regex(await violations(t, ['--program', program, '--faults', '30', '--kinds', 'isolated node']), /stale read/);
});

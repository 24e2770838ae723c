/** Runs campaigns, and shows that they can fail. `PHXQUEUE_TEST_FAULTS` changes the length of each long one. */
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { POSTGRES } from '../../harness/postgres.js';
import { HAS_PYTHON } from '../../harness/python.js';
import { Run, scratchFolder } from '../cli/phxqueue/fixture.js';
import { releaseBuild } from '../compat/release_build.js';
import { copyProject, type Mutant, mutatedFiles } from '../support/mutants.js';
import { SEED } from '../support/seeded.js';
import { fullTest } from '../support/tiers.js';
import { skipReason } from './machines/namespace.js';
import type { Report } from './run.js';

const RUN = fileURLToPath(new URL('run.js', import.meta.url));
const FAULTS = process.env['PHXQUEUE_TEST_FAULTS'] ?? '100';
const TIMEOUT_MS = 120 * 60_000;
const SKIP_REASON = skipReason();

const IGNORED_LEASE: Mutant = {
  name: 'a master ignores the end of its lease',
  changes: [
    { file: 'paxos/core/group.js', from: 'now_ms < this.#lease_until_ms', to: 'this.#lease_until_ms > -Infinity' },
    { file: 'paxos/core/leader.js', from: 'overdue_ms > state.extended(options.lease_ms)', to: 'overdue_ms > 20000' },
  ],
};

/** Declares a test, or a skipped one whose title says what this machine lacks. */
function campaignTest(declare: typeof fullTest, title: string, body: (t: ExecutionContext) => Promise<void>): void {
  if (SKIP_REASON === undefined) declare(title, body);
  else test.skip(`${title}: ${SKIP_REASON}`, body);
}

async function campaign(t: ExecutionContext, args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Report> {
  t.timeout(TIMEOUT_MS);
  const run = new Run(process.execPath, [RUN, '--seed', String(SEED), ...args], { env });
  t.teardown(() => run.child.kill());
  const { stdout, stderr } = await run.ended();
  if (stderr !== '') t.log(stderr);
  return JSON.parse(stdout);
}

/** Runs a campaign that must fail, and deletes its logs. */
async function violations(t: ExecutionContext, args: readonly string[]): Promise<string> {
  return (await campaign(t, ['--short', ...args], { TMPDIR: scratchFolder(t) })).violations.join('\n');
}

campaignTest(
  test.serial,
  'three nodes keep their guarantees through partitions, a power cut, disk faults and a wrong clock',
  async (t) => {
    const { violations, effects } = await campaign(t, ['--short']);
    t.deepEqual(violations, []);
    t.true((effects['packets dropped'] ?? 0) > 0, 'the partitions have dropped packets');
  },
);

async function assertClean(t: ExecutionContext, args: readonly string[]): Promise<void> {
  const report = await campaign(t, ['--faults', FAULTS, ...args]);
  t.log(JSON.stringify(report, null, 1));
  t.deepEqual(report.violations, []);
  t.deepEqual(report.logged_errors, []);
}

// The long campaign has parts, because two cores cannot carry all workloads at once.
campaignTest(fullTest, `one store keeps its guarantees through an upgrade and ${FAULTS} faults`, async (t) => {
  t.timeout(TIMEOUT_MS);
  const released = join(await releaseBuild('0.4.0'), 'bin', 'phxqueue');
  const workloads = ['dead_letter_queue', 'sagas', 'priorities'];
  await assertClean(t, ['--one-store', '--upgrade-from', released, '--workloads', ...workloads]);
});

campaignTest(fullTest, `orders, deduplication and delays keep their guarantees through ${FAULTS} faults`, (t) =>
  assertClean(t, ['--one-store', '--workloads', 'orders', 'dedup', 'delays']),
);

campaignTest(fullTest, `moves, backups, the outbox and Python keep their guarantees through ${FAULTS} faults`, (t) => {
  const optional = [...(POSTGRES === undefined ? [] : ['payments']), ...(HAS_PYTHON ? ['python_sends'] : [])];
  return assertClean(t, ['--small-second-store', '--workloads', 'backups', 'moves', ...optional]);
});

campaignTest(fullTest, 'a campaign catches a log that skips its sync', async (t) => {
  // The kernel may write some data back by itself. The nodes then notice their loss, and refuse to vote.
  t.regex(
    await violations(t, ['--skip-syncs', '--faults', '3', '--kinds', 'power cut of all nodes']),
    /probe.* is (?:lost|missing)|voters have empty, stale or damaged data folders/,
  );
});

campaignTest(fullTest, 'a campaign catches a master that ignores its lease', async (t) => {
  const program = join(copyProject(t, IGNORED_LEASE), 'bin', 'phxqueue');
  t.regex(await violations(t, ['--program', program, '--faults', '30', '--kinds', 'isolated node']), /stale read/);
});

test('the mutant of the lease applies to the compiled code', (t) => {
  t.notThrows(() => mutatedFiles(IGNORED_LEASE));
});

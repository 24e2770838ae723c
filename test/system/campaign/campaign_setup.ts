/** What campaign.test.ts shares with its cases in the soak. */
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import type { Mutant } from '../../support/mutants.js';
import { Run } from '../../support/processes.js';
import { SEED } from '../../support/seeded.js';
import { skipReason } from './machines/namespace.js';
import type { Report } from './run.js';

const RUN = fileURLToPath(new URL('run.js', import.meta.url));
/** The time limit of one campaign. */
export const TIMEOUT_MS = 120 * 60_000;
const SKIP_REASON = skipReason();

/** A planted bug that a campaign must catch. */
export const IGNORED_LEASE: Mutant = {
  name: 'a master ignores the end of its lease',
  changes: [
    { file: 'paxos/core/group.js', from: 'now_ms < this.#lease_until_ms', to: 'this.#lease_until_ms > -Infinity' },
    { file: 'paxos/core/leader.js', from: 'overdue_ms > state.extended(options.lease_ms)', to: 'overdue_ms > 20000' },
  ],
};

/** Declares a test, or a skipped one whose title says what this machine lacks. */
export function campaignTest(title: string, body: (t: ExecutionContext) => Promise<unknown>): void {
  const run = async (t: ExecutionContext): Promise<void> => void (await body(t));
  if (SKIP_REASON === undefined) test.serial(title, run);
  else test.skip(`${title}: ${SKIP_REASON}`, run);
}

/** Runs a campaign in a child process, and returns its report. */
export async function campaign(
  t: ExecutionContext,
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
): Promise<Report> {
  t.timeout(TIMEOUT_MS);
  const run = new Run(process.execPath, [RUN, '--seed', String(SEED), ...args], { env });
  t.teardown(() => run.child.kill());
  const { stdout, stderr } = await run.ended();
  if (stderr !== '') t.log(stderr);
  return JSON.parse(stdout);
}

/**
 * `npm run oracle`: checks that a refactoring has changed no result and no snapshot byte of the state machine. It builds
 * an earlier commit, and runs the same seeds and stored logs in both builds. The exit status is 1 for a difference, or
 * if a seed fails.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { CURRENT } from '../../compat/deployment.js';
import { commitBuild } from '../../compat/release_build.js';
import { workerFlags } from '../campaign.js';

/** The stored logs of all releases, and the simulators that have named queues. */
const WORKLOADS = ['logs', 'queues', 'streams', 'moves', 'filters', 'pairs', 'backups', 'marks'];
const USAGE = `usage: npm run oracle -- COMMIT [--seeds COUNT] [--from FIRST] [WORKLOAD]...
WORKLOAD is one of ${WORKLOADS.join(', ')}. The default is all of them, with 20 seeds.`;
const RECORDER = join('dist', 'test', 'sim', 'oracle', 'record.js');
const ENDS_WITH_DIGEST = / [0-9a-f]{16,}$/;
const OUTPUT_BYTES_MAX = 1024 * 1024 * 1024;

const { values, positionals } = parseArgs({
  options: { seeds: { type: 'string', default: '20' }, from: { type: 'string', default: '1' } },
  allowPositionals: true,
});
const [commit, ...chosen] = positionals;
const are_numbers = [values.seeds, values.from].every((text) => /^[1-9]\d*$/.test(text));
if (commit === undefined || !are_numbers || chosen.some((name) => !WORKLOADS.includes(name))) {
  console.error(USAGE);
  process.exit(2);
}

const reference = await commitBuild(commit);
for (const workload of chosen.length > 0 ? chosen : WORKLOADS) {
  const args = [workload, values.from, values.seeds];
  const [expected, actual] = await Promise.all([referenceLines(args), record(CURRENT, args)]);
  const different = expected.filter((line, at) => line !== actual[at]);
  console.log(`${workload}: ${different.length} of ${expected.length} differ`);
  // A seed that breaks a rule in both builds is no difference, but it ends early.
  const failed = actual.filter((line) => !ENDS_WITH_DIGEST.test(line));
  for (const line of failed) console.log(`  failed: ${line}`);
  if (different.length + failed.length > 0) process.exitCode = 1;
  if (different[0] !== undefined) await showFirstDifference(workload, different[0]);
}

async function record(build: string, args: readonly string[]): Promise<string[]> {
  const options = { cwd: build, maxBuffer: OUTPUT_BYTES_MAX };
  const { stdout } = await promisify(execFile)(process.execPath, [...workerFlags(), RECORDER, ...args], options);
  return stdout.trimEnd().split('\n');
}

/** The lines of a commit never change, so they are kept in its build. */
async function referenceLines(args: readonly string[]): Promise<string[]> {
  const file = join(reference, `oracle-${args.join('-')}.txt`);
  if (!existsSync(file)) await writeFile(file, (await record(reference, args)).join('\n'));
  return (await readFile(file, 'utf8')).split('\n');
}

/** Runs a seed again, and prints the first instance that differs: its Paxos group, snapshot, state size and results. */
async function showFirstDifference(workload: string, line: string): Promise<void> {
  const args = [workload, /^\w+ (\d+):/.exec(line)?.[1] ?? '1', '1', '--instances'];
  const [expected, actual] = await Promise.all([record(reference, args), record(CURRENT, args)]);
  const at = expected.findIndex((each, index) => each !== actual[index]);
  console.log(`  ${line}\n  expected ${expected[at]}\n  but got  ${actual[at]}`);
}

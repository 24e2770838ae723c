/** `npm run sim`. The exit status is 1 if a seed fails or many seeds miss a rare path, and 2 for bad arguments. */
import { spawnSync } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { errorMessage } from '../../src/ts/errors.js';
import { type CampaignResult, runCampaign } from './campaign.js';
import { describeFailure, type RunResult, replayCommand, SIMULATORS, type SimulatorName } from './simulators.js';

const USAGE = `usage: npm run sim -- [SIMULATOR] [--seeds COUNT] [--from FIRST] [--seconds S] [--processes P] [--bail] [--cover]
       npm run sim -- [SIMULATOR] --seed N [--seconds S] [--trace]
SIMULATOR is one of ${Object.keys(SIMULATORS).join(', ')}. The default is replica.`;
const [NUMBER, SWITCH] = [{ type: 'string' }, { type: 'boolean' }] as const;
const RANGE_OPTIONS = { seeds: NUMBER, from: NUMBER, processes: NUMBER, bail: SWITCH, cover: SWITCH };
const OPTIONS = { ...RANGE_OPTIONS, seed: NUMBER, seconds: NUMBER, trace: SWITCH, help: SWITCH };
const PROGRESS_EVERY = 50;
/** Fewer seeds are too likely to miss a rare path. */
const SEEDS_TO_REACH_ALL = 100;

const { values, simulator } = readArguments();
const faults_ms = 1_000 * (numberOf('seconds', 0) ?? SIMULATORS[simulator].faults_ms / 1_000);
const only_seed = numberOf('seed', 0);
if (values.help) console.log(USAGE);
else process.exitCode = (await (only_seed === undefined ? runMany() : runOne(only_seed))) ? 0 : 1;

function readArguments() {
  try {
    const { values, positionals } = parseArgs({ options: OPTIONS, allowPositionals: true });
    const [name = 'replica', extra] = positionals;
    if (!Object.hasOwn(SIMULATORS, name)) refuse(`there is no simulator "${name}"`);
    if (extra !== undefined) refuse(`unexpected argument "${extra}"`);
    const range_flag = Object.keys(RANGE_OPTIONS).find((flag) => flag in values);
    if (values.seed !== undefined && range_flag) refuse(`--seed cannot be combined with --${range_flag}`);
    if (values.seed === undefined && values.trace) refuse('--trace needs --seed');
    if (name === 'pairs' && 'seconds' in values) refuse('pairs runs a fixed number of actions and takes no --seconds');
    return { values, simulator: name as SimulatorName };
  } catch (error) {
    return refuse(errorMessage(error));
  }
}

function numberOf(flag: 'seed' | 'seeds' | 'from' | 'seconds' | 'processes', min: number): number | undefined {
  const text = values[flag];
  if (text === undefined) return undefined;
  if (/^\d{1,15}$/.test(text) && Number(text) >= min) return Number(text);
  return refuse(`--${flag} must be a whole number of at least ${min}, not "${text}"`);
}

function refuse(problem: string): never {
  console.error(`${problem}\n${USAGE}`);
  process.exit(2);
}

async function runOne(seed: number): Promise<boolean> {
  try {
    const result = await SIMULATORS[simulator].run({ seed, faults_ms, ...(values.trace && { trace: console.log }) });
    printResult(`seed ${seed}: trace ${result.trace_hash.slice(0, 16)}`, result);
    return true;
  } catch (error) {
    console.log(error);
    printFailure(seed, describeFailure(error));
    return false;
  }
}

async function runMany(): Promise<boolean> {
  const [from, count] = [numberOf('from', 0) ?? 1, numberOf('seeds', 1) ?? 100];
  const result = await runCampaign({
    simulator,
    from,
    count,
    faults_ms,
    processes: numberOf('processes', 1) ?? availableParallelism(),
    bail: values.bail === true,
    onFailure: printFailure,
    onProgress: (done, failed) => {
      if (done % PROGRESS_EVERY === 0) console.log(`${done} of ${count} seeds, ${failed} failed`);
    },
  });
  printResult(`${result.seeds} seeds from ${from}: ${result.failed} failed, ${result.replayed} replayed`, result);
  if (values.cover) console.log(`these seeds reach the same paths: ${coveringSeeds(result).join(', ')}`);
  if (result.failed > 0 || count < SEEDS_TO_REACH_ALL) return result.failed === 0;
  const missing = (await SIMULATORS[simulator].rarePaths()).neverReached(result.reached);
  for (const name of missing) console.log(`never reached: ${name}`);
  return missing.length === 0;
}

function coveringSeeds({ reached, paths }: CampaignResult): number[] {
  const chosen: number[] = [];
  for (let missing = [...reached.keys()]; missing.length > 0; ) {
    const choices = [...paths].map(([seed, own]) => ({ seed, left: missing.filter((path) => !own.includes(path)) }));
    const best = choices.reduce((one, other) => (other.left.length < one.left.length ? other : one));
    chosen.push(best.seed);
    missing = best.left;
  }
  return chosen;
}

function printResult(heading: string, result: Omit<RunResult, 'trace_hash'>): void {
  const { reached, acknowledged, events, simulated_ms } = result;
  for (const [name, times] of [...reached].sort()) console.log(`  ${String(times).padStart(8)} × ${name}`);
  const work =
    simulated_ms > 0 ? `${acknowledged} acknowledged, ${Math.round(simulated_ms / 1_000)} simulated s, ` : '';
  console.log(`${heading}; ${work}${events} events in ${process.uptime().toFixed(1)} s`);
}

function printFailure(seed: number, message: string): void {
  const git = spawnSync('git', ['describe', '--always', '--dirty', '--abbrev=12'], { encoding: 'utf8' });
  const commit = git.status === 0 ? git.stdout.trim() : 'unknown';
  console.log(
    `seed ${seed} FAILED: ${message}\n  commit ${commit}; replay: ${replayCommand(simulator, seed, faults_ms)}`,
  );
}

/** The command line that the simulators of whole replicas share. run.ts describes its flags. */
import { execFileSync } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { errorMessage } from '../../../src/ts/errors.js';
import { type CampaignOptions, runCampaign } from './campaign.js';
import { SEEDS_TO_REACH_ALL } from './rare_paths.js';
import type { Scenario } from './scenario.js';
import { Simulation } from './simulation.js';

/** Describes a simulator to the command line. */
export interface Simulator {
  /** The name of its npm script. */
  readonly script: string;
  readonly scenario: Scenario;
  /** The module of a worker process that runs the same scenario. */
  readonly worker: URL;
  /** The default length of the phase with faults. */
  readonly faults_s: number;
  /** What its clients write, in the plural. */
  readonly writes: string;
  readonly neverReached: (reached: ReadonlyMap<string, number>) => string[];
}

type Range = Pick<CampaignOptions, 'from' | 'count' | 'faults_ms' | 'processes' | 'bail'>;

const PROGRESS_EVERY = 50;

/** Runs the seeds that the arguments of the process select, and sets its exit status. */
export async function runCommandLine(simulator: Simulator): Promise<void> {
  const { script, faults_s } = simulator;
  const usage = `usage: npm run ${script} -- [--seeds COUNT] [--from FIRST] [--seconds S] [--processes P] [--bail]
       npm run ${script} -- --seed N [--trace] [--seconds S]`;
  const { values } = parseArgs({
    options: {
      seeds: { type: 'string', default: '100' },
      from: { type: 'string', default: '1' },
      seed: { type: 'string' },
      seconds: { type: 'string', default: String(faults_s) },
      processes: { type: 'string', default: String(availableParallelism()) },
      bail: { type: 'boolean', default: false },
      trace: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  const parse = (text: string): number => parseCount(text, usage);
  const faults_ms = parse(values.seconds) * 1000;
  if (values.help) {
    console.log(usage);
    return;
  }
  const { seed, from, seeds, processes, bail, trace } = values;
  const passed =
    seed === undefined
      ? await runMany(simulator, {
          from: parse(from),
          count: parse(seeds),
          processes: parse(processes),
          faults_ms,
          bail,
        })
      : await runSingle(simulator, parse(seed), faults_ms, trace);
  process.exitCode = passed ? 0 : 1;
}

async function runSingle(simulator: Simulator, seed: number, faults_ms: number, is_traced: boolean): Promise<boolean> {
  const trace = is_traced ? { trace: (line: string) => console.log(line) } : {};
  const began = performance.now();
  try {
    const result = await new Simulation({ seed, faults_ms, ...trace, ...simulator.scenario }).run();
    printReached(result.reached);
    console.log(
      `seed ${seed}: ${result.acknowledged} of ${result.proposed} ${simulator.writes} acknowledged, ` +
        `${result.events} events in ${((performance.now() - began) / 1000).toFixed(1)} s, ` +
        `trace ${result.trace_hash.slice(0, 16)}`,
    );
    return true;
  } catch (error) {
    console.log(error);
    printFailure(simulator, faults_ms, seed, errorMessage(error));
    return false;
  }
}

async function runMany(simulator: Simulator, range: Range): Promise<boolean> {
  const { from, count, faults_ms } = range;
  const began = performance.now();
  const result = await runCampaign({
    worker: simulator.worker,
    onFailure: (seed, message) => printFailure(simulator, faults_ms, seed, message),
    onProgress: (done, failed) => {
      if (done % PROGRESS_EVERY === 0) console.log(`${done} of ${count} seeds, ${failed} failed`);
    },
    ...range,
  });
  const seconds = (performance.now() - began) / 1000;
  printReached(result.reached);
  const missing = count >= SEEDS_TO_REACH_ALL && result.failed === 0 ? simulator.neverReached(result.reached) : [];
  for (const name of missing) console.log(`never reached: ${name}`);
  console.log(
    `${result.seeds} seeds from ${from}: ${result.failed} failed, ${result.replayed} replayed; ` +
      `${result.acknowledged} acknowledged, ${(result.simulated_ms / 3_600_000).toFixed(2)} simulated hours in ` +
      `${seconds.toFixed(1)} s, ${Math.round(result.events / seconds)} events/s`,
  );
  return result.failed === 0 && missing.length === 0;
}

function printFailure({ script }: Simulator, faults_ms: number, seed: number, message: string): void {
  console.log(`seed ${seed} FAILED: ${message}`);
  console.log(
    `  commit ${commit()}; replay: npm run ${script} -- --seed ${seed} --seconds ${faults_ms / 1000} --trace`,
  );
}

function printReached(reached: ReadonlyMap<string, number>): void {
  for (const [name, times] of [...reached].sort()) console.log(`  ${String(times).padStart(8)} × ${name}`);
}

function commit(): string {
  try {
    const args = ['describe', '--always', '--dirty', '--abbrev=12'];
    return execFileSync('git', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }).trim();
  } catch {
    return 'unknown';
  }
}

function parseCount(text: string, usage: string): number {
  const number = Number(text);
  if (!Number.isSafeInteger(number) || number < 0) {
    console.error(`expected a non-negative integer, got ${text}\n${usage}`);
    process.exit(1);
  }
  return number;
}

/** Runs a campaign: a range of seeds, spread over several worker processes. */
import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import type { SimulatorName } from './simulators.js';
import type { Job, Report } from './worker.js';

/** Seeds that are multiples of this number run twice, on any worker. Both runs must produce the same trace. */
export const REPLAY_EVERY = 50;

/** How long a test waits for the next seed. A limit on all seeds together would depend on the machine's speed. */
export const SEED_TIMEOUT_MS = 10 * 60_000;

/** A worker's functions run this many times as long as usual before V8 optimizes them. */
const OPTIMIZATION_DELAY_FACTOR = 8;
const INVOCATION_COUNT = { name: '--invocation-count-for-turbofan', usual: 3_000 };
/**
 * The option that says how long a function runs before it is optimized, and its default, by V8's major version. Other
 * versions get no option, because Node.js refuses to start with one that it does not know.
 */
const OPTIMIZATION_OPTIONS: Readonly<Record<number, { readonly name: string; readonly usual: number }>> = {
  11: { name: '--interrupt-budget', usual: 67_584 },
  12: INVOCATION_COUNT,
  13: INVOCATION_COUNT,
  14: INVOCATION_COUNT,
};

/** The seeds to run, and callbacks for their results. */
export interface CampaignOptions {
  readonly simulator: SimulatorName;
  readonly from: number;
  readonly count: number;
  readonly faults_ms: number;
  readonly processes: number;
  /**
   * Whether some seeds run twice, as `REPLAY_EVERY` says.
   * @default true
   */
  readonly replays?: boolean;
  /** Stops after the first failure. */
  readonly bail: boolean;
  /** Stops once this holds for the paths that have been reached. */
  readonly until?: (reached: ReadonlyMap<string, number>) => boolean;
  readonly onFailure: (seed: number, message: string) => void;
  readonly onProgress: (done: number, failed: number) => void;
}

/** Totals over the seeds of a campaign. */
export interface CampaignResult {
  readonly seeds: number;
  readonly failed: number;
  readonly replayed: number;
  readonly events: number;
  readonly acknowledged: number;
  readonly simulated_ms: number;
  /** Trace hashes by seed. */
  readonly hashes: ReadonlyMap<number, string>;
  /** The rare paths of each seed. */
  readonly paths: ReadonlyMap<number, readonly string[]>;
  /** How often each rare code path was taken, by its label in rare_paths.ts. */
  readonly reached: ReadonlyMap<string, number>;
}

/** Runs the seeds. A failing seed is reported through `onFailure` and does not reject the promise. */
export function runCampaign(options: CampaignOptions): Promise<CampaignResult> {
  return new Campaign(options).run();
}

class Campaign {
  readonly #options: CampaignOptions;
  readonly #jobs: Job[] = [];
  readonly #hashes = new Map<number, string>();
  readonly #reached = new Map<string, number>();
  readonly #paths = new Map<number, string[]>();
  #seeds = 0;
  #failed = 0;
  #replayed = 0;
  #events = 0;
  #acknowledged = 0;
  #simulated_ms = 0;

  constructor(options: CampaignOptions) {
    this.#options = options;
    const { from, count, faults_ms, replays = true } = options;
    for (let seed = from; seed < from + count; seed += 1) {
      this.#jobs.push({ seed, faults_ms });
      if (replays && seed % REPLAY_EVERY === 0) this.#jobs.push({ seed, faults_ms });
    }
  }

  async run(): Promise<CampaignResult> {
    const processes = Math.min(this.#options.processes, this.#jobs.length);
    await Promise.all(Array.from({ length: processes }, () => this.#work()));
    return {
      seeds: this.#seeds,
      failed: this.#failed,
      replayed: this.#replayed,
      events: this.#events,
      acknowledged: this.#acknowledged,
      simulated_ms: this.#simulated_ms,
      hashes: this.#hashes,
      paths: this.#paths,
      reached: this.#reached,
    };
  }

  async #work(): Promise<void> {
    const worker = fileURLToPath(new URL('worker.js', import.meta.url));
    const child = fork(worker, [this.#options.simulator], { execArgv: [...workerFlags(), ...process.execArgv] });
    try {
      for (let job = this.#jobs.shift(); job !== undefined; job = this.#jobs.shift()) {
        const report = await runJob(child, job);
        this.#recordReport(report);
        const has_exited = (child.exitCode ?? child.signalCode) !== null;
        if (report.failure !== null && (this.#options.bail || has_exited)) this.#jobs.length = 0;
        if (this.#options.until?.(this.#reached)) this.#jobs.length = 0;
      }
    } finally {
      child.kill();
    }
  }

  #recordReport(report: Report): void {
    const { seed } = report;
    if (report.failure !== null) {
      this.#fail(seed, report.failure);
      this.#seeds += 1;
      return;
    }
    const { result, reached } = report;
    const known = this.#hashes.get(seed);
    if (known !== undefined) {
      this.#replayed += 1;
      if (known !== result.trace_hash) this.#fail(seed, 'two runs of the seed produced different traces');
      return;
    }
    this.#hashes.set(seed, result.trace_hash);
    this.#paths.set(
      seed,
      reached.map(([name]) => name),
    );
    this.#seeds += 1;
    this.#events += result.events;
    this.#acknowledged += result.acknowledged;
    this.#simulated_ms += result.simulated_ms;
    for (const [name, times] of reached) this.#reached.set(name, (this.#reached.get(name) ?? 0) + times);
    this.#options.onProgress(this.#seeds, this.#failed);
  }

  #fail(seed: number, message: string): void {
    this.#failed += 1;
    this.#options.onFailure(seed, message);
  }
}

/**
 * The V8 flags of a worker. A seed spreads its time over thousands of functions and allocates hundreds of megabytes.
 * With the defaults, the threads of the compiler and the garbage collector use a quarter to half of the CPU time.
 */
export function workerFlags(): string[] {
  const option = OPTIMIZATION_OPTIONS[Number.parseInt(process.versions.v8, 10)];
  return [
    '--min-semi-space-size=64',
    '--max-semi-space-size=64',
    '--initial-old-space-size=256',
    '--no-parallel-scavenge',
    ...(option === undefined ? [] : [`${option.name}=${option.usual * OPTIMIZATION_DELAY_FACTOR}`]),
  ];
}

function runJob(child: ChildProcess, job: Job): Promise<Report> {
  return new Promise((resolve) => {
    const onExit = (code: number | null, signal: string | null): void => {
      resolve({ seed: job.seed, failure: `the worker process exited with ${code ?? signal}` });
    };
    child.once('exit', onExit);
    child.once('message', (report: Report) => {
      child.off('exit', onExit);
      resolve(report);
    });
    child.send(job);
  });
}

/** The work of a campaign's worker process. */
import type { Scenario } from './scenario.js';
import { Simulation, type SimulationResult } from './simulation.js';

/** A request to simulate one seed. */
export interface Job {
  readonly seed: number;
  readonly faults_ms: number;
}

/** A worker's reply to a job. */
export type Report =
  | { readonly seed: number; readonly failure: string }
  | {
      readonly seed: number;
      readonly failure: null;
      readonly result: Omit<SimulationResult, 'reached'>;
      readonly reached: readonly (readonly [string, number])[];
    };

/** Simulates the seeds that the parent process sends, one at a time. */
export function serveJobs(scenario: Scenario): void {
  // A run creates thousands of errors for rejected proposals. Reports use only messages, so skip the stack traces.
  Error.stackTraceLimit = 0;
  process.on('message', (job: Job) => {
    void simulate(job, scenario).then((report) => process.send?.(report));
  });
}

async function simulate({ seed, faults_ms }: Job, scenario: Scenario): Promise<Report> {
  try {
    const { reached, ...result } = await new Simulation({ seed, faults_ms, ...scenario }).run();
    return { seed, failure: null, result, reached: [...reached] };
  } catch (error) {
    return { seed, failure: describe(error) };
  }
}

function describe(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}

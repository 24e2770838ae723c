/** A worker process of a campaign. It simulates the seeds that it receives, one at a time. */
import { Simulation, type SimulationResult } from './simulation.js';

// A run creates thousands of errors for rejected proposals. Reports use only messages, so skip the stack traces.
Error.stackTraceLimit = 0;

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

process.on('message', (job: Job) => {
  void simulate(job).then((report) => process.send?.(report));
});

async function simulate({ seed, faults_ms }: Job): Promise<Report> {
  try {
    const { reached, ...result } = await new Simulation({ seed, faults_ms }).run();
    return { seed, failure: null, result, reached: [...reached] };
  } catch (error) {
    return { seed, failure: describe(error) };
  }
}

function describe(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}

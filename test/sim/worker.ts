/** A worker process of a campaign. Its argument names a simulator, and its parent sends one seed at a time. */
import { describeFailure, type RunOptions, type RunResult, SIMULATORS, type SimulatorName } from './simulators.js';

/** A request to simulate one seed. */
export type Job = Omit<RunOptions, 'trace'>;

/** A worker's reply to a job. */
export type Report =
  | { readonly seed: number; readonly failure: string }
  | {
      readonly seed: number;
      readonly failure: null;
      readonly result: Omit<RunResult, 'reached'>;
      readonly reached: readonly (readonly [string, number])[];
    };

// A run creates thousands of errors for rejected proposals. Reports use only messages, so skip the stack traces.
Error.stackTraceLimit = 0;
/** The first exception of the current seed that no promise of the run has seen, such as an assertion in a microtask. */
let uncaught: Error | undefined;
process.on('uncaughtException', (error) => {
  uncaught ??= error;
});
process.on('message', (job: Job) => {
  void simulate(job).then((report) => process.send?.(report));
});

async function simulate(job: Job): Promise<Report> {
  try {
    const { reached, ...result } = await SIMULATORS[process.argv[2] as SimulatorName].run(job);
    if (uncaught !== undefined) throw uncaught;
    return { seed: job.seed, failure: null, result, reached: [...reached] };
  } catch (error) {
    return { seed: job.seed, failure: describeFailure(uncaught ?? error) };
  } finally {
    uncaught = undefined;
  }
}

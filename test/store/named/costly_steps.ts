import { StepBudget } from '../../../src/ts/store/queue/step_budget.js';

/**
 * Runs `work` while each step of a command costs `factor` times as much, so that a purge of a few messages takes several
 * commands, as one of millions would. It changes the whole process, so no other test may run meanwhile.
 */
export async function withCostlySteps<Result>(factor: number, work: () => Promise<Result>): Promise<Result> {
  const { take } = StepBudget.prototype;
  StepBudget.prototype.take = function (cost = 1) {
    return take.call(this, cost * factor);
  };
  try {
    return await work();
  } finally {
    StepBudget.prototype.take = take;
  }
}

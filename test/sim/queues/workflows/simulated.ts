/** Runs trees of workflows beside the other queues of a simulation. */
import { CHILD_OUTCOMES } from '../../../../src/ts/protocol/queues/workflows.js';
import type { Clients } from '../clients.js';
import type { History } from '../history.js';
import { WorkflowPrograms } from './programs.js';
import type { Reporter } from './rules.js';

/** The rare paths of workflows that a large campaign must reach. */
export const WORKFLOW_PATHS: readonly string[] = [
  ...CHILD_OUTCOMES.map((outcome) => `a join counts a child: ${outcome}`),
  'a join times out',
  'a signal comes before its wait',
  'a signal comes during its wait',
  'the join of a child ends',
  'the join of a root ends',
];

/** Passes the findings of workflows on to the simulation. */
export function reporterOf(history: History): Reporter {
  return {
    now_ms: () => history.now_ms,
    violate: (rule, detail) => history.violate(rule, detail),
    sometimes: (name) => history.world.sometimes(name),
  };
}

/** The programs of workflows, in client processes that crash. */
export class SimulatedWorkflows extends WorkflowPrograms {
  constructor(history: History) {
    super(history.world.random('workflows'), reporterOf(history));
  }

  /** Creates the queues, and then starts the programs. */
  startIn(clients: Clients): void {
    clients.run('workflows setup', async (client) => {
      await this.create(client);
      this.start((role, program) => clients.keepRunning(role, program));
    });
  }
}

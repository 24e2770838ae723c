/**
 * Runs trees of workflows on two virtual stores, and restores both or one of them from backups with two cuts. The
 * simulator cannot do that, because its checks of Paxos follow one log for the whole run.
 */
import { BackupRun } from './backup_run.js';
import { WorkflowPrograms } from './programs.js';
import { TASKS } from './trees.js';

const RESTORES = 3;

/** One run, which its seed determines. */
export class RestoreRun extends BackupRun {
  protected readonly programs: WorkflowPrograms;

  constructor(seed: number, trace?: (line: string) => void) {
    super(seed, trace);
    this.programs = new WorkflowPrograms(this.random('workload'), this.reporter, storeOf);
    this.cluster.history_bytes_max = this.random('faults').pick([2_000, 2 ** 30]);
  }

  /** Resolves to the first violation of each rule. */
  async run(): Promise<string[]> {
    const [{ stores }, programs] = [this.cluster, this.programs];
    await this.clock.finish(this.launch('setup', (client) => programs.create(client)));
    for (let round = 1; round <= RESTORES; round += 1) {
      programs.start((role, program) => this.launch(role, program));
      await this.pass(1_000);
      this.restart(this.random('faults').pick(stores));
      const backups = await this.backUp();
      await this.pass(300);
      const restored = this.random('faults').chance(0.5) ? backups : [this.random('faults').pick(backups)];
      await this.restore(restored, round);
      programs.rules.restored((queue) => restored.find(({ store }) => store.store_id === storeOf(queue)));
    }
    await this.drain();
    programs.rules.finish();
    return this.finish();
  }
}

/** The queue that gets deleted shares the catalog's store, because a store that is restored alone lacks newer queues. */
function storeOf(queue: string): number {
  return queue === TASKS ? 2 : 1;
}

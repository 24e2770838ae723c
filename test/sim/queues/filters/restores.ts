/** Runs the programs and rules of filters on two virtual stores, which restart and are restored from backups. */
import type { VirtualStore } from '../../../support/virtual_store.js';
import { BackupRun } from '../workflows/backup_run.js';
import { Observer } from './observer.js';
import { FilterPrograms } from './programs.js';

const [RESTORES, RESTARTS_PER_RESTORE] = [2, 4];

/** One run, which its seed determines. */
export class FilterRestoreRun extends BackupRun {
  readonly #observer = new Observer(this.reporter, this.trace);
  protected override readonly changes_groups = true;
  protected readonly programs = new FilterPrograms(this.random, this.#observer);

  /** Resolves to the first violation of each rule. */
  async run(): Promise<string[]> {
    const [{ stores }, programs] = [this.cluster, this.programs];
    this.cluster.history_bytes_max = this.random('faults').pick([0, 2_000, 2 ** 30]);
    for (const store of stores) this.#watch(store);
    await this.clock.finish(this.launch('setup', (client) => programs.create(client)));
    for (let round = 1; round <= RESTORES; round += 1) {
      programs.start((role, program) => this.launch(role, program));
      for (let left = RESTARTS_PER_RESTORE; left > 0; left -= 1) {
        await this.pass(500);
        this.restart(this.random('faults').pick(stores));
      }
      const cuts = new Map<VirtualStore, ReturnType<Observer['cut']>>();
      const backups = await this.backUp((store) => cuts.set(store, this.#observer.cut()));
      await this.pass(200);
      // The other store adopts the catalog before its renewal.
      backups.sort((one, other) => other.store.store_id - one.store.store_id);
      await this.restore(backups, round, (store) => cuts.get(store)?.(store.state));
    }
    await this.drain();
    return this.finish();
  }

  #watch(store: VirtualStore): void {
    const { machine, store_id } = store;
    const apply = machine.apply.bind(machine);
    machine.apply = (group, instance, commands) =>
      this.#observer.apply(store_id, instance, commands, store.state, (some) => apply(group, instance, some));
  }
}

/**
 * Runs the programs and rules of filters on two virtual stores, which restart and are restored from backups. The queue
 * moves between them meanwhile.
 */
import type { VirtualStore } from '../../../support/virtual_store.js';
import { unlessPassing } from '../clients.js';
import { BackupRun } from '../workflows/backup_run.js';
import type { Process } from '../workflows/handler.js';
import { Observer } from './observer.js';
import { FilterPrograms, QUEUE } from './programs.js';

const [RESTORES, RESTARTS_PER_RESTORE] = [2, 4];
const MOVE_MEAN_MS = 700;
const BACKUP_ATTEMPTS_MAX = 20;

/** One run, which its seed determines. */
export class FilterRestoreRun extends BackupRun {
  readonly #observer = new Observer(this.reporter, this.trace);
  protected override readonly changes_groups = true;
  protected readonly programs = new FilterPrograms(this.random, this.#observer);

  /** Resolves to the first violation of each rule. */
  async run(): Promise<string[]> {
    const [{ stores }, programs] = [this.cluster, this.programs];
    this.cluster.history_bytes_max = this.random('faults').pick([0, 2_000, 2 ** 30]);
    this.cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
    for (const store of stores) this.#watch(store);
    await this.clock.finish(this.launch('setup', (client) => programs.create(client)));
    for (let round = 1; round <= RESTORES; round += 1) {
      programs.start((role, program) => this.launch(role, program));
      void this.launch('mover', (client) => this.#move(client));
      for (let left = RESTARTS_PER_RESTORE; left > 0; left -= 1) {
        await this.pass(500);
        this.restart(this.random('faults').pick(stores));
      }
      const cuts = new Map<VirtualStore, ReturnType<Observer['cut']>>();
      const backups = await this.#backUpBetweenSwitches((store) => cuts.set(store, this.#observer.cut()));
      await this.pass(200);
      // The other store adopts the catalog before its renewal.
      backups.sort((one, other) => other.store.store_id - one.store.store_id);
      await this.restore(backups, round, (store) => cuts.get(store)?.(store.state));
    }
    await this.drain();
    return this.finish();
  }

  /** Starts moves, and cancels some of them. */
  async #move(client: Process): Promise<void> {
    const [random, { moves }] = [this.random('mover'), client.queues];
    while (client.alive) {
      const request = { queue: QUEUE, stores: [random.pick([1, 2])], bytes_per_s: random.pick([0, 0, 10_000]) };
      const started = await unlessPassing(moves.start(request, client.options()), 'queue_in_use');
      const id = started?.moves[0]?.move?.id;
      if (id !== undefined && random.chance(0.2)) {
        await client.sleep(random.wait(30));
        await unlessPassing(moves.cancel(id, false, client.options()), 'move_not_found', 'queue_in_use');
      }
      await client.sleep(random.wait(MOVE_MEAN_MS));
    }
  }

  /** Like a gateway, delays the switches of moves, and starts again if a partition has switched between the cuts. */
  async #backUpBetweenSwitches(onFirstCut: (store: VirtualStore) => void) {
    const { moves } = this.cluster.connect();
    for (let left = BACKUP_ATTEMPTS_MAX; left > 0; left -= 1) {
      const checkSwitches = await this.clock.finish(unlessPassing(moves.pauseSwitches()));
      if (checkSwitches === undefined) continue;
      const backups = await this.backUp(onFirstCut);
      if (!(await this.clock.finish(unlessPassing(checkSwitches().then(() => true))))) continue;
      const catalog = backups.find(({ store }) => store.store_id === 1)?.machine.features(0).catalog;
      if (catalog?.moves.switch_count) this.reached.add('a moved partition is restored');
      if (catalog?.moves.by_id.size) this.reached.add('a backup is taken during a move');
      return backups;
    }
    throw new Error(`no backup has succeeded in ${BACKUP_ATTEMPTS_MAX} attempts`);
  }

  #watch(store: VirtualStore): void {
    const { machine, store_id } = store;
    const apply = machine.apply.bind(machine);
    machine.apply = (group, instance, commands) =>
      this.#observer.apply(store_id, instance, commands, store.state, (some) => apply(group, instance, some));
  }
}

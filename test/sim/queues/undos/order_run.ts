/** Runs orders on two virtual stores. A seed of the simulator takes seconds, and restores nothing. */
import { unlessPassing } from '../clients.js';
import { BackupRun } from '../workflows/backup_run.js';
import type { Process } from '../workflows/handler.js';
import { SALES, SUPPLIES } from './orders.js';
import { OrderPrograms } from './programs.js';

const ROUNDS = 3;

/** One run, which its seed determines. */
export class OrderRun extends BackupRun {
  protected readonly programs = new OrderPrograms(this.random('workload'), this.reporter);

  /** Resolves to the first violation of each rule. Each round ends with a move or a restore. */
  async run(disturbance: 'move' | 'restore'): Promise<string[]> {
    const { cluster, programs } = this;
    cluster.history_bytes_max = 2 ** 30;
    cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
    await this.clock.finish(this.launch('setup', (client) => programs.create(client)));
    for (let round = 1; round <= ROUNDS; round += 1) {
      // A restore ends all programs.
      if (round === 1 || disturbance === 'restore') programs.start((role, program) => this.launch(role, program));
      await this.pass(1_500);
      this.restart(this.random('faults').pick(cluster.stores));
      if (disturbance === 'move') await this.clock.finish(this.launch('mover', (client) => this.#move(client)));
      else await this.#restoreAll(round);
    }
    for (const { client } of this.running) client.alive = false;
    await this.clock.finish(Promise.all(this.running.map(({ ended }) => ended)));
    await this.drain();
    return this.finish();
  }

  async #move({ queues, options }: Process): Promise<void> {
    const queue = this.random('faults').pick([SALES, SUPPLIES]);
    const entry = await unlessPassing(queues.catalog.getQueue(queue, options()));
    const stores = [entry?.partitions[0]?.store_id === 1 ? 2 : 1];
    await unlessPassing(queues.moves.start({ queue, stores }, options()), 'queue_in_use');
  }

  async #restoreAll(round: number): Promise<void> {
    const backups = await this.backUp();
    await this.pass(300);
    await this.restore(backups, round);
    this.programs.ledger.restored(Math.min(...backups.map(({ first_ms }) => first_ms)));
  }
}

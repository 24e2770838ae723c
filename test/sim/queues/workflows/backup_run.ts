import { sleep } from '../../../../src/ts/common/time/environment.js';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { StoreRenewal } from '../../../../src/ts/store/host/backup/renewal.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import type { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import type { Cuts } from './rules.js';
import { VirtualRun } from './virtual_run.js';

/** Longer than the time limit of any call, so that no request of the old cluster reaches the new one. */
const OUTAGE_MS = 4_000;

/** The backup of one store. `machine` has the state of the first cut. */
interface Backup extends Cuts {
  readonly store: VirtualStore;
  readonly machine: TwoCutMachine;
  readonly first_cut: number;
  readonly second_cut: number;
}

/** A run that can back up its stores with two cuts, and restore them. */
export abstract class BackupRun extends VirtualRun {
  /** Whether groups may change between the cuts. Each store must then match its partitions to the catalog's backup. */
  protected readonly changes_groups: boolean = false;

  /** Takes both cuts of each store, while the programs continue. */
  protected async backUp(onFirstCut?: (store: VirtualStore) => void): Promise<Backup[]> {
    const { stores } = this.cluster;
    const begun: Omit<Backup, 'second_cut' | 'second_ms'>[] = [];
    for (const store of this.random('faults').pick([stores, stores.toReversed()])) {
      await this.pass(200);
      const first_cut = store.log.appliedThrough(0);
      const machine = new TwoCutMachine(1, first_cut);
      copyState(store.machine, machine);
      onFirstCut?.(store);
      begun.push({ store, machine, first_cut, first_ms: this.clock.monotonic_ms() });
    }
    const backups: Backup[] = [];
    for (const each of this.random('faults').pick([begun, begun.toReversed()])) {
      await this.pass(200);
      backups.push({ second_cut: each.store.log.appliedThrough(0), second_ms: this.clock.monotonic_ms(), ...each });
    }
    return backups;
  }

  /** Stops all programs, and replaces the states of some stores. `round` counts the restores from 1. */
  protected async restore(
    backups: readonly Backup[],
    round: number,
    onRestored?: (store: VirtualStore) => void,
  ): Promise<void> {
    for (const { store } of backups) {
      store.is_reachable = false;
      store.queues.stop();
    }
    const running = this.running.splice(0);
    for (const { client } of running) client.alive = false;
    await this.clock.finish(Promise.all([sleep(this.clock, OUTAGE_MS), ...running.map(({ ended }) => ended)]));
    for (const { store, machine, first_cut, second_cut, first_ms, second_ms } of backups) {
      this.trace(`store ${store.store_id} is restored with the cuts at ${first_ms} and ${second_ms}`);
      // The store keeps its log, which stands in for the copy in the backup.
      store.log.corrupt.clear();
      for (let at = first_cut + 1; at <= second_cut; at += 1)
        machine.apply(0, at, commandsIn(await store.log.value(0, at)));
    }
    for (const { store, machine } of backups) {
      const raise = (counter: number): number => Math.max(counter + 2 ** 32, round * 2 ** 44);
      const renewal = new StoreRenewal(store.store_id, 1, raise);
      if (this.changes_groups) for (const each of backups) renewal.adoptCatalog(each.machine.group(0));
      renewal.renew(machine.group(0));
      copyState(machine, store.machine);
      onRestored?.(store);
      store.checkpoint();
      store.restart();
      store.is_reachable = true;
    }
    this.reached.add(backups.length === 1 ? 'one store is restored' : 'all stores are restored');
  }
}

function copyState(from: StoreStateMachine, to: StoreStateMachine): void {
  to.restore(0, Buffer.concat(from.snapshot(0)), Buffer.concat(from.retention(0)));
  to.restored(0);
}

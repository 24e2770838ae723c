/** Restores a virtual store from a backup with two cuts, or from a log with a gap. */
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { AfterGapMachine } from '../../../../src/ts/store/host/backup/after_gap.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import type { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import type { startOutbox } from './fixture.js';

type World = Awaited<ReturnType<typeof startOutbox>>;
/** Creates the machine that applies the commands after an instance. */
type NewMachine = (last_complete: number) => StoreStateMachine;

export const TWO_CUTS: NewMachine = (first_cut) => new TwoCutMachine(1, first_cut);
export const AFTER_GAP: NewMachine = (last) => new AfterGapMachine(1, last, (counter) => counter + 2 ** 32);

/** Takes the store's state now. The returned function adds the later commands with `newMachine`, and restores the result. */
export function cut({ store, clock }: Pick<World, 'store' | 'clock'>, newMachine: NewMachine): () => Promise<void> {
  const { machine, log } = store;
  const first = log.appliedThrough(0);
  const retention = Buffer.concat(machine.retention(0));
  const restored = newMachine(first);
  restored.restore(0, Buffer.concat(machine.snapshot(0)), retention);
  restored.restored(0);
  return async () => {
    for (let instance = first + 1; instance <= log.appliedThrough(0); instance += 1)
      restored.apply(0, instance, commandsIn(await log.value(0, instance)));
    machine.restore(0, Buffer.concat(restored.snapshot(0)), retention);
    machine.restored(0);
    store.backUp()();
    await clock.advance(5_000);
  };
}

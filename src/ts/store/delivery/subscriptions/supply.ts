import { assert } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';

/**
 * Estimates how many messages a group's subscriptions could still lease in one partition, allowing for the commands
 * that are proposed but not applied. A wrong estimate costs an empty lease command, or a lease in the next instance.
 */
export class Supply {
  readonly #log: Pick<ReplicatedLog, 'appliedThrough'>;
  readonly #paxos_group: number;
  /** The messages that proposed commands may make ready, and for which no lease has been proposed. */
  #expected = 0;
  /** `#expected` is valid only while this is the last applied instance. Afterwards its messages may be available. */
  #instance = 0;
  /** The messages that the lease commands in progress will take. */
  #reserved = 0;

  constructor(log: Pick<ReplicatedLog, 'appliedThrough'>, paxos_group: number) {
    this.#log = log;
    this.#paxos_group = paxos_group;
  }

  /** Records a command that has just been proposed. */
  expect(count: number): void {
    this.#dropStale();
    this.#expected += count;
  }

  /** The messages that no lease has been proposed for. `available` is the group's number in the applied state. */
  free(available: number): number {
    this.#dropStale();
    return Math.max(0, available - this.#reserved) + this.#expected;
  }

  /** Reserves `count` messages for a lease command. Returns the function to call once that command has finished. */
  reserve(count: number, available: number): () => void {
    const unavailable = Math.max(0, count - Math.max(0, available - this.#reserved));
    this.#expected = Math.max(0, this.#expected - unavailable);
    this.#reserved += count;
    return () => {
      this.#reserved -= count;
      assert(this.#reserved >= 0, 'a reservation ends once');
    };
  }

  #dropStale(): void {
    const instance = this.#log.appliedThrough(this.#paxos_group);
    if (instance !== this.#instance) this.#expected = 0;
    this.#instance = instance;
  }
}

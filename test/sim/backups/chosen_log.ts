/** What a Paxos group of the simulated cluster has really applied, and when. The rules compare each restore with it. */
import type { Command } from '../../../src/ts/paxos/replicated_log.js';
import { StoreStateMachine } from '../../../src/ts/store/host/state/state_machine.js';

interface Entry {
  readonly commands: readonly Command[];
  /** When the first replica applied it. */
  readonly applied_ms: number;
}

/** The log of one Paxos group. */
export class ChosenLog {
  readonly group: number;
  readonly groups: number;
  readonly #entries: Entry[] = [];
  /** By instance, from 1: when a leader first had applied it, and so could acknowledge it. */
  readonly #acknowledged_ms: number[] = [];
  readonly #machine: StoreStateMachine;
  #replayed = 0;

  constructor(group: number, groups: number) {
    this.group = group;
    this.groups = groups;
    this.#machine = new StoreStateMachine(groups);
  }

  get length(): number {
    return this.#entries.length;
  }

  /** Call it for each replica that applies an instance. */
  applied(instance: number, commands: readonly Command[], now_ms: number, is_leader: boolean): void {
    if (instance > this.length) {
      const copies = commands.map(({ bytes, offset }) => ({ bytes: Buffer.from(bytes), offset }));
      this.#entries[instance - 1] = { commands: copies, applied_ms: now_ms };
    }
    while (is_leader && this.#acknowledged_ms.length < instance) this.#acknowledged_ms.push(now_ms);
  }

  commandsAt(instance: number): readonly Command[] {
    return this.#entries[instance - 1]?.commands ?? [];
  }

  appliedMs(instance: number): number {
    return this.#entries[instance - 1]?.applied_ms ?? Number.NEGATIVE_INFINITY;
  }

  acknowledgedMs(instance: number): number {
    return this.#acknowledged_ms[instance - 1] ?? Number.POSITIVE_INFINITY;
  }

  /** The last instance that was acknowledged before a time. */
  acknowledgedBefore(time_ms: number): number {
    return this.#acknowledged_ms.findLastIndex((each) => each < time_ms) + 1;
  }

  /** The last instance that any replica had applied by a time. */
  appliedBy(time_ms: number): number {
    return this.#entries.findLastIndex(({ applied_ms }) => applied_ms <= time_ms) + 1;
  }

  /** Returns a new machine with the state after an instance. The instances of the calls must not decrease. */
  stateAt(instance: number): StoreStateMachine {
    while (this.#replayed < instance) {
      this.#replayed += 1;
      this.#machine.apply(this.group, this.#replayed, this.commandsAt(this.#replayed));
    }
    return this.copy(this.#machine, new StoreStateMachine(this.groups));
  }

  /** Gives `to` this Paxos group's state in `from`, and returns it. */
  copy(from: StoreStateMachine, to: StoreStateMachine): StoreStateMachine {
    const { group } = this;
    to.restore(group, Buffer.concat(from.snapshot(group)), Buffer.concat(from.retention(group)));
    to.restored(group);
    return to;
  }
}

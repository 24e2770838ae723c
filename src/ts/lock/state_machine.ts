/** The lock service as a replicated state machine: one table and one clock for each Paxos group. */
import { assert } from '../errors.js';
import type { Command, StateMachine } from '../paxos/replicated_log.js';
import { murmurHash64A } from '../protocol/hash.js';
import { decodeCommand } from './command.js';
import { GroupClock, type MonotonicClock } from './group_clock.js';
import { LockTable, type WriteResult } from './lock_table.js';
import { decodeSnapshot, encodeSnapshot } from './snapshot.js';

const HASH_SEED = 0xc70f_6907n;

/** Paxos group that a key belongs to: as in the original, the upper half of the hash of its bytes. */
export function groupOfKey(key: string, groups: number): number {
  if (groups === 1) return 0;
  return Number((murmurHash64A(Buffer.from(key), HASH_SEED) >> 32n) % BigInt(groups));
}

/** See the head of this file. */
export class LockStateMachine implements StateMachine {
  readonly #clocks: GroupClock[];
  readonly #tables: LockTable[];
  readonly #restoring = new Map<number, LockTable>();

  /** `self`: a number of 32 bits by which the commands of this process are known, chosen anew at each start. */
  constructor(groups: number, monotonic_ms: MonotonicClock, self: number) {
    this.#clocks = Array.from({ length: groups }, () => new GroupClock(monotonic_ms, self));
    this.#tables = Array.from({ length: groups }, () => new LockTable());
  }

  table(group: number): LockTable {
    const table = this.#tables[group];
    assert(table !== undefined, 'the group exists');
    return table;
  }

  clock(group: number): GroupClock {
    const clock = this.#clocks[group];
    assert(clock !== undefined, 'the group exists');
    return clock;
  }

  /** The result of each command is a `WriteResult`. */
  apply(group: number, _instance: number, commands: readonly Command[]): readonly WriteResult[] {
    const table = this.table(group);
    return commands.map(({ bytes }) => {
      const command = decodeCommand(bytes);
      const result = table.apply(command);
      this.clock(group).applied(table.time_ms, command.stamped_by);
      return result;
    });
  }

  snapshot(group: number): Promise<Uint8Array[]> {
    return encodeSnapshot(this.table(group));
  }

  retention(): Uint8Array[] {
    return [];
  }

  /** All of the state is in the snapshot. */
  firstNeeded(): number {
    return Number.POSITIVE_INFINITY;
  }

  restore(group: number, snapshot: Uint8Array): void {
    this.#restoring.set(group, decodeSnapshot(snapshot));
  }

  reindex(): void {}

  restored(group: number): void {
    const table = this.#restoring.get(group);
    assert(table !== undefined, 'a group has its state back after it was restored');
    this.#restoring.delete(group);
    this.#tables[group] = table;
    this.clock(group).restored(table.time_ms);
  }
}

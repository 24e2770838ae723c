import { assert } from '../errors.js';
import type { Command, StateMachine } from '../paxos/replicated_log.js';
import { murmurHash64A } from '../protocol/hash.js';
import { GroupClock, type MonotonicClock } from '../replica/group_clock.js';
import { decodeCommand } from './command.js';
import { LockTable, type WriteResult } from './lock_table.js';
import { decodeSnapshot, encodeSnapshot } from './snapshot.js';

const HASH_SEED = 0xc70f_6907n;

/** Returns a key's Paxos group. As in the C++ original, it uses the upper 32 bits of the key's hash. */
export function groupOfKey(key: string, groups: number): number {
  if (groups === 1) return 0;
  return Number((murmurHash64A(Buffer.from(key), HASH_SEED) >> 32n) % BigInt(groups));
}

/** The lock service's replicated state machine: one key-value table and one lease clock per Paxos group. */
export class LockStateMachine implements StateMachine {
  readonly #clocks: GroupClock[];
  readonly #tables: LockTable[];
  readonly #restoring = new Map<number, LockTable>();

  /** `self` is a 32-bit id that marks this process's commands. It must be chosen afresh at each startup. */
  constructor(groups: number, monotonic_ms: MonotonicClock, self: number) {
    this.#clocks = Array.from({ length: groups }, () => new GroupClock(monotonic_ms, self));
    this.#tables = Array.from({ length: groups }, () => new LockTable());
  }

  table(group: number): LockTable {
    const table = this.#tables[group];
    assert(table !== undefined, 'the Paxos group is out of range');
    return table;
  }

  clock(group: number): GroupClock {
    const clock = this.#clocks[group];
    assert(clock !== undefined, 'the Paxos group is out of range');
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

  /** The snapshot holds the whole state, so no log entry below a checkpoint is needed. */
  firstNeeded(): number {
    return Number.POSITIVE_INFINITY;
  }

  restore(group: number, snapshot: Uint8Array): void {
    this.#restoring.set(group, decodeSnapshot(snapshot));
  }

  reindex(): void {}

  restored(group: number): void {
    const table = this.#restoring.get(group);
    assert(table !== undefined, 'restore() must be called before restored()');
    this.#restoring.delete(group);
    this.#tables[group] = table;
    this.clock(group).restored(table.time_ms);
  }
}

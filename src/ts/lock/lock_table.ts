/**
 * The replicated state of one Paxos group of a lock server: its time (the highest time stamp of any applied command),
 * its version counter, and a record of each key's value, version and lease. Every replica applies the same commands in
 * the same order, so nothing here may depend on a clock, configuration or randomness.
 *
 * Invariant: each successful write increments the counter, and the written record takes the counter as its version. A
 * version therefore identifies one write, even after the key was deleted.
 *
 * Invariant: a record that has expired at the group's time counts as missing. Whether it has been purged from memory
 * affects neither responses nor snapshots.
 */
import { RetCode } from '../protocol/ret_code.js';
import { CommandKind, type Condition, type DeleteCommand, type LockCommand, type PutCommand } from './command.js';
import { ExpiryBuckets } from './expiry_buckets.js';
import { encodedBytes, type LockRecord } from './record.js';

/** The result of an applied write, returned to its proposer. */
export interface WriteResult {
  readonly code: RetCode;
  /** The version of the written record, or 0 if none was written. */
  readonly version: number;
}

/** A group's replicated state apart from its records. */
export interface LockGroupState {
  readonly time_ms: number;
  readonly counter: number;
}

const DONE: WriteResult = { code: RetCode.OK, version: 0 };

/** The deterministic key-value table of one Paxos group, with versions and leases. */
export class LockTable {
  readonly #records = new Map<string, LockRecord>();
  readonly #expiries: ExpiryBuckets;
  #time_ms: number;
  #counter: number;
  #bytes = 0;

  constructor({ time_ms, counter }: LockGroupState = { time_ms: 0, counter: 0 }) {
    this.#time_ms = time_ms;
    this.#counter = counter;
    this.#expiries = new ExpiryBuckets(time_ms);
  }

  /** The replicated time of the group. */
  get time_ms(): number {
    return this.#time_ms;
  }

  /** The version of the newest write. */
  get counter(): number {
    return this.#counter;
  }

  /** The number of records in memory, including expired ones that are not yet purged. */
  get size(): number {
    return this.#records.size;
  }

  /** The encoded size of all records in memory. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The number of records that have a finite lease. */
  get leases(): number {
    return this.#expiries.size;
  }

  /** The record of a key at the replicated time, or undefined. */
  record(key: string): LockRecord | undefined {
    const record = this.#records.get(key);
    return record !== undefined && record.expires_ms > this.#time_ms ? record : undefined;
  }

  /** Yields the unexpired records in order of creation. Overwriting an unexpired key keeps its position. */
  *records(): Generator<LockRecord> {
    for (const record of this.#records.values()) if (record.expires_ms > this.#time_ms) yield record;
  }

  /** Returns all records in memory, including expired ones. Later writes do not affect the array. */
  all(): LockRecord[] {
    return [...this.#records.values()];
  }

  /** Inserts a record from a snapshot. */
  restore(record: LockRecord): void {
    this.#put(record);
  }

  /** Continues the versions after a higher one. */
  skipVersions(through: number): void {
    this.#counter = through;
  }

  apply(command: LockCommand): WriteResult {
    this.#time_ms = Math.max(this.#time_ms, command.time_ms);
    switch (command.kind) {
      case CommandKind.set:
        return this.#set(command);
      case CommandKind.acquire:
        return this.#acquire(command);
      case CommandKind.delete:
        return this.#delete(command, this.record(command.key));
      case CommandKind.time:
        return DONE;
    }
  }

  /** Removes up to `records_max` expired records from memory, and returns the count. */
  purge(records_max: number): number {
    return this.#expiries.drain(this.#time_ms, records_max, (record) => this.#remove(record));
  }

  #set(command: PutCommand): WriteResult {
    const found = this.record(command.key);
    if (command.lease_ms === 0) return this.#delete(command, found);
    if (!meetsCondition(command, found)) return refused(RetCode.VERSION_NOT_EQUAL);
    // A lock's value is its holder's client id. Refuse to overwrite it, because the holder would go on believing that
    // it has the lock. Breaking a lock requires an explicit delete.
    if (found?.is_lock === true && found.value !== textOf(command.value)) return refused(RetCode.ACQUIRE_LOCK_FAIL);
    return this.#write(command, found?.is_lock === true);
  }

  #acquire(command: PutCommand): WriteResult {
    const found = this.record(command.key);
    // Unlike a SET, an ACQUIRE of an existing key must state the key's version; "any version" is refused.
    const states_version = command.expected !== null || found === undefined;
    if (!states_version || !meetsCondition(command, found)) return refused(RetCode.VERSION_NOT_EQUAL);
    if (found !== undefined && found.value !== textOf(command.value)) return refused(RetCode.ACQUIRE_LOCK_FAIL);
    if (command.lease_ms === 0) return this.#delete(command, found);
    return this.#write(command, true);
  }

  #delete(command: DeleteCommand | PutCommand, found: LockRecord | undefined): WriteResult {
    if (!meetsCondition(command, found)) return refused(RetCode.VERSION_NOT_EQUAL);
    if (found === undefined) return DONE;
    this.#remove(found);
    this.#counter += 1;
    return DONE;
  }

  #write({ key, value, lease_ms }: PutCommand, is_lock: boolean): WriteResult {
    this.#counter += 1;
    const version = this.#counter;
    this.#put({ key, value: textOf(value), version, lease_ms, expires_ms: this.#time_ms + lease_ms, is_lock });
    return { code: RetCode.OK, version };
  }

  #put(record: LockRecord): void {
    const before = this.#records.get(record.key);
    if (before !== undefined) {
      this.#unindex(before);
      // A replica that has already purged the expired record inserts the key at the end of its map. Delete the key
      // first to get the same order here, because snapshots list the records in map order.
      if (before.expires_ms <= this.#time_ms) this.#records.delete(record.key);
    }
    this.#records.set(record.key, record);
    this.#bytes += encodedBytes(record);
    if (record.expires_ms !== Number.POSITIVE_INFINITY) this.#expiries.add(record);
  }

  #remove(record: LockRecord): void {
    this.#unindex(record);
    this.#records.delete(record.key);
  }

  #unindex(record: LockRecord): void {
    this.#bytes -= encodedBytes(record);
    this.#expiries.remove(record);
  }
}

/** With `exact`, a missing key has version 0. Without it, a missing key matches any expected version. */
function meetsCondition({ expected, exact }: Condition, found: LockRecord | undefined): boolean {
  if (expected === null) return true;
  if (found === undefined) return !exact || expected === 0;
  return expected === found.version;
}

function refused(code: RetCode): WriteResult {
  return { code, version: 0 };
}

function textOf(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('latin1');
}

/** The value, version and lease of one key on a lock server. Records are immutable: a write creates a new one. */
export interface LockRecord {
  readonly key: string;
  /** The value's bytes as a latin1 string, which takes a third of the memory of a Buffer. */
  readonly value: string;
  readonly version: number;
  readonly lease_ms: number;
  /**
   * When the key expires, or Infinity if it never does. This is not wall-clock time: it is compared with the highest
   * timestamp among the commands that the key's Paxos group has applied (see `GroupClock`).
   */
  readonly expires_ms: number;
  /** True if the key was acquired with AcquireLock. `value` is then the holder's client id. */
  readonly is_lock: boolean;
}

/** The size of a record's fixed fields in a snapshot. snapshot.ts describes the layout. */
export const RECORD_HEADER_BYTES = 31;

/** Returns the size of a record in a snapshot. */
export function encodedBytes({ key, value }: LockRecord): number {
  return RECORD_HEADER_BYTES + Buffer.byteLength(key) + value.length;
}

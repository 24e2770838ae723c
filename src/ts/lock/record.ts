/** The stored state of one key. Records are immutable: a write creates a new one. */
export interface LockRecord {
  readonly key: string;
  /** The bytes as a latin1 string, which takes a third of the memory of a Buffer. */
  readonly value: string;
  readonly version: number;
  readonly lease_ms: number;
  /** The expiry time on the Paxos group's clock. Infinity never expires. */
  readonly expires_ms: number;
  /** True if AcquireLock wrote the record. */
  readonly is_lock: boolean;
}

/** The size of a record's fixed fields in a snapshot. snapshot.ts describes the layout. */
export const RECORD_HEADER_BYTES = 31;

/** Returns the size of a record in a snapshot. */
export function encodedBytes({ key, value }: LockRecord): number {
  return RECORD_HEADER_BYTES + Buffer.byteLength(key) + value.length;
}

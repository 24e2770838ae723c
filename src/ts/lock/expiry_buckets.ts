import type { LockRecord } from './record.js';

/** The width of one bucket, in milliseconds. */
const BUCKET_MS = 512;

/**
 * Indexes key-value records by expiry time, in buckets that each cover `BUCKET_MS`. Adding, removing and finding an
 * expired record each take constant time.
 */
export class ExpiryBuckets {
  readonly #buckets = new Map<number, Set<LockRecord>>();
  /** A bucket number below which all buckets are empty. */
  #first: number;
  #size = 0;

  constructor(time_ms: number) {
    this.#first = bucketOf(time_ms);
  }

  get size(): number {
    return this.#size;
  }

  add(record: LockRecord): void {
    const number = bucketOf(record.expires_ms);
    const bucket = this.#buckets.get(number);
    if (bucket === undefined) this.#buckets.set(number, new Set([record]));
    else bucket.add(record);
    if (number < this.#first) this.#first = number;
    this.#size += 1;
  }

  /** Does nothing if the record is not in the index. */
  remove(record: LockRecord): void {
    const number = bucketOf(record.expires_ms);
    const bucket = this.#buckets.get(number);
    if (bucket?.delete(record) !== true) return;
    this.#size -= 1;
    if (bucket.size === 0) this.#buckets.delete(number);
  }

  /**
   * Passes up to `records_max` records to `take`, from the buckets whose whole time span lies before `time_ms`. `take`
   * must call `remove` for each record. Returns the number of records passed.
   */
  drain(time_ms: number, records_max: number, take: (record: LockRecord) => void): number {
    const end = bucketOf(time_ms);
    let taken = 0;
    while (this.#first < end && this.#size > 0 && taken < records_max) {
      for (const record of this.#buckets.get(this.#first) ?? []) {
        if (taken >= records_max) break;
        take(record);
        taken += 1;
      }
      if (!this.#buckets.has(this.#first)) this.#first += 1;
    }
    if (this.#size === 0) this.#first = end;
    return taken;
  }
}

function bucketOf(expires_ms: number): number {
  return Math.floor(expires_ms / BUCKET_MS);
}

import { PhxError } from '../../errors.js';
import type { LogEngine, LogRecord } from '../../wal/engine.js';
import { appendDurably } from '../checkpoint/store.js';
import type { AcceptedEntry } from '../core/types.js';
import { type Gap, MARK_LEARNED, recordOf } from '../storage/records.js';

/** A fetch is repeated after this long without a reply. */
export const BACKFILL_RETRY_MS = 500;
/** Fetching pauses while this many bytes of values are waiting for the disk. */
const IN_FLIGHT_BYTES_MAX = 8 * 1024 * 1024;
/** The approximate size of an entry in the log, besides its value. */
const ENTRY_OVERHEAD_BYTES = 64;

/** Options of a `Backfill`. */
export interface BackfillOptions {
  readonly log: LogEngine;
  readonly group: number;
  readonly gap: Gap;
  /** Requests these instances from a peer. `is_retry` means that the previous request brought nothing. */
  readonly fetch: (from: number, through: number, is_retry: boolean) => void;
  /** Whether to write a fetched entry. A caller that returns false becomes responsible for the entry. */
  readonly shouldWrite: (entry: AcceptedEntry) => boolean;
  /** Called once the whole gap has been fetched and all writes are durable. */
  readonly onDone: () => void;
  /** Reports a fatal error of the log. */
  readonly onFailure: (error: unknown) => void;
}

/**
 * Fetches a range of chosen entries from peers and appends them to the local log. The entries are marked as chosen, so
 * that after a restart the replica trusts them and does not fetch them again. The next batch is fetched while the
 * previous one is being written. It sets no timers: the caller passes the time to `tick`.
 */
export class Backfill {
  readonly #options: BackfillOptions;
  #next: number;
  #in_flight_bytes = 0;
  #in_flight_batches = 0;
  /** Whether the latest reply made progress, so that the next batch is requested as soon as the disk allows. */
  #wants_next_batch = false;
  #requested_at_ms = Number.NEGATIVE_INFINITY;
  #closed = false;

  /** The first `tick` sends the first request. */
  constructor(options: BackfillOptions) {
    this.#options = options;
    this.#next = options.gap.from;
  }

  /** The first instance that has not been received. */
  get next(): number {
    return this.#next;
  }

  /** Number of instances that have not been received. */
  get remaining(): number {
    return this.#options.gap.through + 1 - this.#next;
  }

  /** Stores the consecutive entries of a `learn` message that start at `next`, and ignores the others. */
  onLearn(entries: readonly AcceptedEntry[], now_ms: number): void {
    if (this.#closed || this.remaining === 0) return;
    const { gap, group, log } = this.#options;
    const from = this.#next;
    const consecutive: AcceptedEntry[] = [];
    for (const entry of entries) {
      if (entry.instance === from + consecutive.length && entry.instance <= gap.through) consecutive.push(entry);
    }
    if (consecutive.length === 0 || !this.#fits(consecutive)) return;
    const written = consecutive.filter((entry) => this.#options.shouldWrite(entry));
    const records = written.map(({ instance, ballot, value }) =>
      recordOf(group, { type: 'entry', instance, ballot, chosen_through: instance + MARK_LEARNED, value }),
    );
    const bytes = written.reduce((sum, { value }) => sum + value.length, 0);
    this.#next += consecutive.length;
    this.#in_flight_bytes += bytes;
    this.#in_flight_batches += 1;
    this.#wants_next_batch = true;
    // If the disk is full, a later tick fetches these entries again.
    const durable = records.length === 0 ? Promise.resolve() : appendSplitting(log, records);
    durable.catch((error: unknown) => this.#onWriteFailed(error, from)).then(() => this.#onWriteEnded(bytes, now_ms));
    this.#requestNextBatch(now_ms);
  }

  /** Sends the first request, or repeats one that timed out. */
  tick(now_ms: number): void {
    if (this.#closed || this.remaining === 0 || this.#is_full || now_ms - this.#requested_at_ms < BACKFILL_RETRY_MS)
      return;
    this.#request(now_ms, Number.isFinite(this.#requested_at_ms));
  }

  /** Stops all requests and callbacks. */
  close(): void {
    this.#closed = true;
  }

  get #is_full(): boolean {
    return this.#in_flight_bytes >= IN_FLIGHT_BYTES_MAX;
  }

  /**
   * Whether the disk can take these entries. They free nothing until the whole gap has arrived, so they use the reserve
   * of a full disk only if the rest of the gap, at their size, leaves half of it to the other Paxos groups.
   */
  #fits(entries: readonly AcceptedEntry[]): boolean {
    const { low_on_space, reserve } = this.#options.log;
    if (!low_on_space || reserve === undefined) return true;
    const bytes = entries.reduce((sum, { value }) => sum + value.length + ENTRY_OVERHEAD_BYTES, 0);
    return (bytes / entries.length) * this.remaining <= reserve.room_bytes / 2;
  }

  #request(now_ms: number, is_retry: boolean): void {
    this.#wants_next_batch = false;
    this.#requested_at_ms = now_ms;
    this.#options.fetch(this.#next, this.#options.gap.through, is_retry);
  }

  #requestNextBatch(now_ms: number): void {
    if (this.#wants_next_batch && !this.#closed && this.remaining > 0 && !this.#is_full) this.#request(now_ms, false);
  }

  #onWriteEnded(bytes: number, now_ms: number): void {
    this.#in_flight_bytes -= bytes;
    this.#in_flight_batches -= 1;
    if (this.#closed) return;
    if (this.remaining === 0 && this.#in_flight_batches === 0) this.#options.onDone();
    else this.#requestNextBatch(now_ms);
  }

  #onWriteFailed(error: unknown, from: number): void {
    this.#next = Math.min(this.#next, from);
    this.#wants_next_batch = false;
    const retryable = error instanceof PhxError && error.retryable;
    if (!this.#closed && !retryable) {
      this.close();
      this.#options.onFailure(error);
    }
  }
}

/** Appends independent records, and splits them in half whenever they do not fit into one segment. */
async function appendSplitting(log: LogEngine, records: readonly LogRecord[]): Promise<void> {
  try {
    await appendDurably(log, records);
  } catch (error) {
    const can_split = error instanceof PhxError && error.code === 'SIZE_TOO_LARGE' && records.length > 1;
    if (!can_split) throw error;
    const middle = records.length >> 1;
    await Promise.all([appendSplitting(log, records.slice(0, middle)), appendSplitting(log, records.slice(middle))]);
  }
}

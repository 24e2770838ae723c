/**
 * This folder makes an administrative change take effect at most once. This file has the replicated records of a Paxos
 * group's latest changes. The command that makes a change also stores its record.
 *
 *   section "changes"  forgotten_ms u64 | records u32 | records x (bytes u32, a ChangeRecord), oldest first
 *                      | from feature level 4, if there are any: the same for signals
 */

import { type ChangeRecord, decode, encode } from '../../../protocol/messages.js';
import { isKnownReason, QueueError } from '../../../protocol/queues/errors.js';
import { digestText } from '../../queue/digests.js';
import { levelOf } from '../../queue/stored_levels.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { Feature } from '../state/feature.js';

/** A Paxos group remembers this many changes. All replicas must use the same number. */
export const CHANGE_RECORDS_MAX = 10_000;

/** The result of a step that has more to record than its count. `ChangeRecord` describes the fields. */
export type StepCounts = Pick<ChangeRecord, 'count'> & Partial<Pick<ChangeRecord, 'left_out' | 'next' | 'before'>>;

/** The outcomes of the latest changes, including those that changed nothing or were refused. */
export class ChangeRecords {
  /** The time of the last record that was dropped, or 0. */
  forgotten_ms = 0;
  /** The encoded records by key, oldest first. */
  readonly #records = new Map<string, Uint8Array>();
  #signals: ChangeRecords | undefined;

  /** Signals have records of their own, because an application sends so many that they would displace all others. */
  of(is_signal = false): ChangeRecords {
    if (!is_signal) return this;
    this.#signals ??= new ChangeRecords();
    return this.#signals;
  }

  get count(): number {
    return this.#records.size;
  }

  find(key: Uint8Array): ChangeRecord | undefined {
    const bytes = this.#records.get(digestText(key));
    return bytes && decode('ChangeRecord', bytes);
  }

  /** Stores a record, and drops the oldest one beyond the limit. */
  add(record: ChangeRecord): void {
    // Copy the bytes, so that the record does not keep the encoder's larger buffer alive.
    this.#records.set(digestText(record.key), Uint8Array.from(encode('ChangeRecord', record)));
    for (const [key, bytes] of this.#records) {
      if (this.#records.size <= CHANGE_RECORDS_MAX) break;
      this.#records.delete(key);
      this.forgotten_ms = decode('ChangeRecord', bytes).time_ms;
    }
  }

  /** Runs an operation that counts messages, unless it has a record. A record of a refusal is only stored. */
  applyOnce(record: ChangeRecord, run: () => number | StepCounts): number {
    const earlier = this.find(record.key);
    if (earlier !== undefined) return countOf(earlier);
    const result = record.reason === '' ? run() : record;
    const done = typeof result === 'number' ? { ...record, count: result } : { ...record, ...result };
    this.add(done);
    return countOf(done);
  }

  /** Returns some of the records, for a partition that moves to another Paxos group. */
  select(isWanted: (record: ChangeRecord) => boolean): ChangeRecords {
    const selected = new ChangeRecords();
    selected.forgotten_ms = this.forgotten_ms;
    selected.#signals = this.#signals?.select(isWanted);
    for (const [key, bytes] of this.#records)
      if (isWanted(decode('ChangeRecord', bytes))) selected.#records.set(key, bytes);
    return selected;
  }

  /** Adds the result of another Paxos group's `select`. */
  merge(other: ChangeRecords): void {
    if (other.#signals !== undefined) this.of(true).merge(other.#signals);
    if (other.count === 0 && other.forgotten_ms <= this.forgotten_ms) return;
    const all = Array.from(new Map([...other.#records, ...this.#records]).values(), (bytes) =>
      decode('ChangeRecord', bytes),
    );
    this.forgotten_ms = Math.max(this.forgotten_ms, other.forgotten_ms);
    this.#records.clear();
    // Dropping a record sets `forgotten_ms` to its time, which must not be an earlier one.
    for (const record of all.sort((one, next) => one.time_ms - next.time_ms)) {
      this.add({ ...record, time_ms: Math.max(record.time_ms, this.forgotten_ms) });
    }
  }

  encode(): Uint8Array[] {
    const signals = this.#signals?.encode() ?? [];
    if (this.count === 0 && this.forgotten_ms === 0 && signals.length === 0) return [];
    const writer = new SectionWriter(12).u64(this.forgotten_ms).u32(this.count);
    for (const bytes of this.#records.values()) writer.sized(bytes);
    return [...writer.parts(), ...signals];
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): ChangeRecords {
    const records = new ChangeRecords();
    if (section === undefined) return records;
    const reader = new SectionReader(section, 'snapshot');
    records.forgotten_ms = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) records.add(decode('ChangeRecord', reader.sized()));
    if (reader.left > 0) records.#signals = ChangeRecords.decode(reader.bytes(reader.left));
    return records;
  }
}

/** Returns the count of a recorded change, or throws the QueueError with which it was refused. */
export function countOf({ count, reason, detail, field }: ChangeRecord): number {
  if (reason === '') return count;
  throw new QueueError(isKnownReason(reason) ? reason : 'invalid_argument', detail, false, field || undefined);
}

/** Registers the snapshot section "changes". The commands of the catalog and of partitions write the records. */
export const CHANGES_FEATURE: Feature<{ changes: ChangeRecords }> = {
  level: levelOf('change_records'),
  commands: [],
  sections: { changes: ({ features }) => features.changes.encode() },
  decode: (sections) => ChangeRecords.decode(sections.get('changes')),
};

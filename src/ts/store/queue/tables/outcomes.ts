import { ResultNote } from '../../../protocol/queues/methods.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import { ERRORS_KEPT } from '../limits.js';
import type { MessageRef, RecordLocation } from './message_ref.js';
import { type Relocatable, TableId } from './message_table.js';
import { LOCATION, locationOf, NO_RECORD, type Row, RowTable } from './row_table.js';

/** The error of a failed attempt or the result of a successful one, if there is one, and a `ResultNote` about it. */
export interface Details {
  readonly location: RecordLocation | null;
  readonly note: number;
}

/** No error and no result. */
export const NO_DETAILS: Details = { location: null, note: ResultNote.NONE };
/** The handler has returned a value that is not kept. */
export const NOT_KEPT: Details = { location: null, note: ResultNote.NOT_KEPT };

/** The outcomes that one command can give to millions of messages. Each has a set of positions, in snapshot order. */
export const BULK_OUTCOMES = ['purged', 'expired', 'skipped', 'unknown'] as const;

/** What a summary says about its message, in snapshot order. `open` means that the group has not settled it. */
const ENDINGS = ['acknowledged', 'dead_lettered', 'expired', 'open'] as const;
/** The column `flags` of a summary is the sum of its ending, its note times 16, and this bit if it lacks errors. */
const ERRORS_OMITTED = 0x100;
const ENDING_CODES = 16;
/** The stored form of a {@link Summary}. The key is the message's id, and the record is its result. */
const SUMMARY = { position: 'key_hash', attempts: 'attempts', flags: 'lane', ...LOCATION } as const;
/** The stored form of a {@link Failure}. The key is the message's id, and `number` counts its errors from 1. */
const ERROR = { number: 'key_hash', attempt: 'attempts', at_ms: 'time_ms', ...LOCATION } as const;

/** The last thing that has happened to a message in a group. */
export interface Summary extends Details {
  readonly ending: (typeof ENDINGS)[number];
  readonly attempts: number;
  /** Whether the store had no space for some errors. */
  readonly errors_omitted: boolean;
  /** The position of the partition's reference that the summary is about. A redriven message has several. */
  readonly position: number;
}

/** A failed attempt. Its location is null if the lease expired. */
export interface Failure {
  readonly attempt: number;
  readonly at_ms: number;
  readonly location: RecordLocation | null;
}

/**
 * What has happened to the messages of one group, for as long as the partition keeps them. The usual case needs no
 * entry: a message that was acknowledged at its first attempt, without a result. Errors and results stay in the log,
 * inside the commands that settled their attempts. The tables are ordered by message id instead of position.
 */
export class Outcomes {
  readonly bulk = {
    purged: new PositionSet(),
    expired: new PositionSet(),
    skipped: new PositionSet(),
    unknown: new PositionSet(),
  };
  /** From level 8 on: the positions that a replay has covered after the group had acknowledged them or given them up. */
  readonly finished_before = new PositionSet();
  /** The positions whose last ack had the note `NOT_KEPT`. That is common, so it costs a bit instead of a summary. */
  readonly not_kept = new PositionSet();
  /** The number of attempts that have ever failed. */
  failed_count = 0;
  readonly #summaries = new RowTable(SUMMARY);
  /** A message has at most one error in each table. */
  readonly #errors = Array.from({ length: ERRORS_KEPT }, () => new RowTable(ERROR));

  /** The size with which the outcomes count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const { purged, expired, skipped, unknown } = this.bulk;
    let bytes = purged.bytes + expired.bytes + skipped.bytes + unknown.bytes + this.finished_before.bytes;
    bytes += this.not_kept.bytes;
    if (!this.has_rows) return bytes;
    bytes += this.#summaries.state_bytes;
    for (const table of this.#errors) bytes += table.state_bytes;
    return bytes;
  }

  /** The estimated log space of the results and errors, without the errors of `open_count` unsettled messages. */
  historyBytes(open_count: number): number {
    const failed = this.#errors[0]?.count ?? 0;
    const error_bytes = this.#errors.reduce((sum, table) => sum + table.refs.sum.bytes, 0);
    return (
      this.#summaries.refs.sum.bytes +
      (failed > open_count ? Math.floor((error_bytes * (failed - open_count)) / failed) : 0)
    );
  }

  summary(id: number): Summary | undefined {
    const row = this.#summaries.get(id);
    if (row === undefined) return undefined;
    const ending = ENDINGS[row.flags % ENDING_CODES] ?? 'open';
    const note = Math.floor((row.flags % ERRORS_OMITTED) / ENDING_CODES);
    return {
      ending,
      note,
      errors_omitted: row.flags >= ERRORS_OMITTED,
      attempts: row.attempts,
      position: row.position,
      location: locationOf(row),
    };
  }

  /** The last failed attempts of a message, oldest first. */
  failures(id: number): Failure[] {
    const rows = this.#errorsOf(id).sort((one, other) => one.number - other.number);
    return rows.map((row) => ({ attempt: row.attempt, at_ms: row.at_ms, location: locationOf(row) }));
  }

  /** Records a failed attempt in place of the oldest one, or that its error was left out. */
  fail(ref: MessageRef, wall_ms: number, { location, note }: Details): void {
    this.failed_count += 1;
    if (note !== ResultNote.NONE) this.summarize(ref, 'open', NO_DETAILS, true);
    else {
      const earlier = Math.max(0, ...this.#errorsOf(ref.id).map(({ number }) => number));
      const error = {
        key: ref.id,
        number: earlier + 1,
        attempt: ref.attempts,
        at_ms: wall_ms,
        ...(location ?? NO_RECORD),
      };
      this.#errors[earlier % ERRORS_KEPT]?.put(error);
    }
  }

  /** Gives a redriven dead letter its last error again, if it has outlasted the history and so its other errors. */
  restoreError({ id, attempts, time_ms }: MessageRef, reason: RecordLocation | undefined): void {
    const [table] = this.#errors;
    if (table === undefined || table.has(id) || this.summary(id)?.errors_omitted) return;
    const { instance, offset, length, checksum } = reason ?? NO_RECORD;
    table.put({ key: id, number: 1, attempt: attempts, at_ms: time_ms, instance, offset, length, checksum });
  }

  /** Replaces the summary of a message. It keeps the note that an error was left out. */
  summarize(ref: MessageRef, ending: Summary['ending'], { location, note }: Details, omits_error = false): void {
    const is_last = ref.id > this.#summaries.last_key;
    const omitted = omits_error || (!is_last && this.summary(ref.id)?.errors_omitted === true) ? ERRORS_OMITTED : 0;
    const flags = omitted + note * ENDING_CODES + ENDINGS.indexOf(ending);
    const { id: key, position, attempts } = ref;
    const { instance, offset, length, checksum } = location ?? NO_RECORD;
    this.#summaries.put({ key, position, attempts, flags, instance, offset, length, checksum });
  }

  /** Records an ack. */
  acknowledge(ref: MessageRef, result: Details, is_redriven: boolean): void {
    const is_not_kept = result.note === ResultNote.NOT_KEPT;
    if (is_not_kept) this.not_kept.add(ref.position);
    else this.not_kept.delete(ref.position);
    const has_note = result.note !== ResultNote.NONE && !is_not_kept;
    if (is_redriven || ref.attempts > 1 || has_note) this.summarize(ref, 'acknowledged', result);
    else this.clear(ref.id);
  }

  /** Clears the outcome and the result of a message. Its errors stay. */
  clear(id: number): void {
    if (id <= this.#summaries.last_key) this.#summaries.remove(id);
  }

  /** Forgets the bulk outcome of a position. */
  clearBulk(position: number): void {
    for (const outcome of BULK_OUTCOMES) if (this.bulk[outcome].count > 0) this.bulk[outcome].delete(position);
  }

  /** Whether there is a summary or an error of any message. */
  get has_rows(): boolean {
    return this.#summaries.count > 0 || (this.#errors[0]?.count ?? 0) > 0;
  }

  /** Forgets the summary and the errors of a message, and returns the log space that this frees. */
  forget(id: number): number {
    let bytes = 0;
    for (const table of [this.#summaries, ...this.#errors]) {
      bytes += table.refs.get(id)?.length ?? 0;
      table.remove(id);
    }
    return bytes;
  }

  /** The tables, by `TableId`. */
  *tables(): Generator<[table: number, refs: Relocatable]> {
    yield [TableId.SUMMARIES, this.#summaries.refs];
    for (const [index, table] of this.#errors.entries()) yield [TableId.ERRORS + index, table.refs];
  }

  /** Writes `failed_count u64`, the four sets, the summaries and the five tables of errors. */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u64(this.failed_count);
    for (const part of this.#parts()) part.encode(writer);
  }

  /** Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.failed_count = reader.u64();
    for (const part of this.#parts()) part.decode(reader);
  }

  #parts(): Pick<PositionSet, 'encode' | 'decode'>[] {
    return [...BULK_OUTCOMES.map((outcome) => this.bulk[outcome]), this.#summaries, ...this.#errors];
  }

  #errorsOf(id: number): Row<typeof ERROR>[] {
    const rows: Row<typeof ERROR>[] = [];
    // The tables fill in order, so the first one without the message ends the search.
    for (const table of this.#errors) {
      const row = table.get(id);
      if (row === undefined) break;
      rows.push(row);
    }
    return rows;
  }
}

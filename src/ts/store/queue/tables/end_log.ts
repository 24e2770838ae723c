import { lowerBound } from '../../../common/binary_search.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import { RowTable } from './row_table.js';

/** The byte offset of each field of a run. The first two are f64, and the last is a u16. */
const RunField = { ended_ms: 0, first_position: 8, length: 16 } as const;
const RUN_BYTES = 18;
const PAGE_RUNS = 64;
/** The most ends in a run. The ends of run n have the numbers from n times this on. */
const RUN_ENDS_MAX = 1_024;
/** The key is a position that has several ends, of which only the last counts. */
const REPEAT = { last_number: 'id' } as const;

/** One end of a message. */
export interface End {
  /** Rises with each end of the group. */
  readonly number: number;
  readonly position: number;
  readonly ended_ms: number;
}

/**
 * The order in which one group has finished its messages, and when. Consecutive positions that end at the same time share
 * a run, so a batch of acks usually takes one entry. The history keeps a message until its last end has been removed.
 */
export class EndLog {
  /** The positions that have an end in the log. The partition's table has all of them. */
  readonly positions = new PositionSet();
  /** The positions that a purge has ended all at once. Ticks add them to the log a few at a time. */
  readonly unrecorded = new PositionSet();
  readonly #repeats = new RowTable(REPEAT);
  /** Run n is in the page with the key floor(n / PAGE_RUNS). Only the last run ever changes in place. */
  readonly #pages = new Map<number, DataView>();
  /** The page that was used last, which spares nearly every ack a search. A key of -1 means none. */
  #recent_key = -1;
  #recent_page: DataView = new DataView(new ArrayBuffer(0));
  #first_run = 0;
  #end_run = 0;
  /** The number of ends of the first run that have been removed. */
  #removed = 0;

  /** The size with which the log counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    const runs_bytes = (this.#end_run - this.#first_run) * RUN_BYTES;
    return runs_bytes + this.positions.bytes + this.unrecorded.bytes + this.#repeats.state_bytes;
  }

  /** The time of the oldest end, or Infinity if there is none. */
  get oldest_ms(): number {
    return this.#is_empty ? Number.POSITIVE_INFINITY : this.#timeOf(this.#first_run);
  }

  /** The time of the newest end, or 0 if there is none. */
  get newest_ms(): number {
    return this.#is_empty ? 0 : this.#timeOf(this.#end_run - 1);
  }

  get #is_empty(): boolean {
    return this.#first_run === this.#end_run;
  }

  /** Adds an end. A time before that of the newest end is raised to it. */
  add(position: number, ended_ms: number): void {
    const { newest_ms } = this;
    let run = this.#end_run - 1;
    let length = this.#is_empty || ended_ms > newest_ms ? RUN_ENDS_MAX : this.#lengthOf(run);
    if (length === RUN_ENDS_MAX || position !== this.#firstPositionOf(run) + length) {
      run = this.#end_run++;
      length = 0;
      this.#pageOf(run).setFloat64(offsetOf(run) + RunField.ended_ms, Math.max(ended_ms, newest_ms), true);
      this.#pageOf(run).setFloat64(offsetOf(run) + RunField.first_position, position, true);
    }
    this.#pageOf(run).setUint16(offsetOf(run) + RunField.length, length + 1, true);
    if (!this.positions.add(position)) this.#repeats.put({ key: position, last_number: run * RUN_ENDS_MAX + length });
  }

  /** Adds the ends of the positions from `first` to `last`. */
  addRange(first: number, last: number, ended_ms: number): void {
    const has_repeats = first < last && this.positions.countIn(first, last) > 0;
    for (let position = first; position <= last; position += 1) {
      this.add(position, ended_ms);
      if (has_repeats || position === last) continue;
      const run = this.#end_run - 1;
      const length = this.#lengthOf(run);
      const further = Math.min(last - position, RUN_ENDS_MAX - length);
      this.#pageOf(run).setUint16(offsetOf(run) + RunField.length, length + further, true);
      this.positions.addRange(position + 1, position + further);
      position += further;
    }
  }

  /** See `TimeOrdered`. */
  lowerTimes(to_ms: number, mayContinue: () => boolean): void {
    const first = lowerBound(this.#first_run, this.#end_run, (run) => this.#timeOf(run) <= to_ms);
    for (let run = first; run < this.#end_run && mayContinue(); run += 1) {
      // A snapshot may refer to the page.
      if (run === first || offsetOf(run) === 0) this.#setPage(run, new DataView(this.#pageOf(run).buffer.slice(0)));
      this.#pageOf(run).setFloat64(offsetOf(run) + RunField.ended_ms, to_ms, true);
    }
  }

  /** Whether an end is the last one of a message that the partition still has. */
  isLast(position: number, number: number): boolean {
    return this.positions.has(position) && (this.#repeats.get(position)?.last_number ?? number) === number;
  }

  /** Removes the oldest end, which must exist. Returns its position if that was its last end, and otherwise 0. */
  removeOldest(): number {
    const run = this.#first_run;
    const position = this.#firstPositionOf(run) + this.#removed;
    const is_last = this.isLast(position, run * RUN_ENDS_MAX + this.#removed);
    this.#removed += 1;
    if (this.#removed === this.#lengthOf(run)) {
      this.#first_run += 1;
      this.#removed = 0;
      if (this.#is_empty || offsetOf(this.#first_run) === 0) {
        this.#pages.delete(Math.floor(run / PAGE_RUNS));
        this.#recent_key = -1;
      }
    }
    if (!is_last) return 0;
    this.positions.delete(position);
    this.#repeats.remove(position);
    return position;
  }

  /** Forgets a position that has left the partition's table. Its ends stay in their runs, and no longer count. */
  forget(position: number): void {
    this.unrecorded.delete(position);
    if (this.positions.delete(position)) this.#repeats.remove(position);
  }

  /** A number that is above those of the ends before a time, and not above those of the others. */
  numberAt(time_ms: number): number {
    return RUN_ENDS_MAX * lowerBound(this.#first_run, this.#end_run, (run) => this.#timeOf(run) < time_ms);
  }

  /** Iterates from a number, up or down, over all ends. The log must not change meanwhile. */
  *from(number: number, step: 1 | -1): Generator<End> {
    const wanted = Math.floor(number / RUN_ENDS_MAX);
    const start = step > 0 ? Math.max(wanted, this.#first_run) : Math.min(wanted, this.#end_run - 1);
    for (let run = start; run >= this.#first_run && run < this.#end_run; run += step) {
      const [ended_ms, first_position, base] = [this.#timeOf(run), this.#firstPositionOf(run), run * RUN_ENDS_MAX];
      const [low, high] = [run === this.#first_run ? this.#removed : 0, this.#lengthOf(run) - 1];
      const first = step > 0 ? Math.max(low, number - base) : Math.min(high, number - base);
      for (let at = first; at >= low && at <= high; at += step)
        yield { number: base + at, position: first_position + at, ended_ms };
    }
  }

  /** Writes `first run u64 | removed u32 | runs u32 | runs x run`, the two sets and the repeated positions. */
  encode(writer: SectionWriter): void {
    writer.reserve(16);
    writer
      .u64(this.#first_run)
      .u32(this.#removed)
      .u32(this.#end_run - this.#first_run);
    for (let run = this.#first_run; run < this.#end_run; ) {
      const count = Math.min(this.#end_run - run, PAGE_RUNS - (run % PAGE_RUNS));
      const runs = new Uint8Array(this.#pageOf(run).buffer, offsetOf(run), count * RUN_BYTES);
      run += count;
      // The last run may grow before the checkpoint is written.
      writer.attach(run === this.#end_run ? Uint8Array.from(runs) : runs);
    }
    for (const part of [this.positions, this.unrecorded, this.#repeats]) part.encode(writer);
  }

  /** Fills an empty log. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    [this.#first_run, this.#removed] = [reader.u64(), reader.u32()];
    this.#end_run = this.#first_run + reader.u32();
    for (let run = this.#first_run; run < this.#end_run; ) {
      const count = Math.min(this.#end_run - run, PAGE_RUNS - (run % PAGE_RUNS));
      new Uint8Array(this.#pageOf(run).buffer).set(reader.bytes(count * RUN_BYTES), offsetOf(run));
      run += count;
    }
    for (const part of [this.positions, this.unrecorded, this.#repeats]) part.decode(reader);
  }

  #timeOf(run: number): number {
    return this.#pageOf(run).getFloat64(offsetOf(run) + RunField.ended_ms, true);
  }

  #firstPositionOf(run: number): number {
    return this.#pageOf(run).getFloat64(offsetOf(run) + RunField.first_position, true);
  }

  #lengthOf(run: number): number {
    return this.#pageOf(run).getUint16(offsetOf(run) + RunField.length, true);
  }

  #pageOf(run: number): DataView {
    const key = Math.floor(run / PAGE_RUNS);
    if (key !== this.#recent_key)
      this.#setPage(run, this.#pages.get(key) ?? new DataView(new ArrayBuffer(PAGE_RUNS * RUN_BYTES)));
    return this.#recent_page;
  }

  #setPage(run: number, page: DataView): void {
    this.#recent_key = Math.floor(run / PAGE_RUNS);
    this.#recent_page = page;
    this.#pages.set(this.#recent_key, page);
  }
}

function offsetOf(run: number): number {
  return (run % PAGE_RUNS) * RUN_BYTES;
}

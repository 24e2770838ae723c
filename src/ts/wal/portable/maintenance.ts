/**
 * Terms in this file: the spare is the file that is prepared to become the next segment. "The marks" are the content of
 * the marks file, which lists the segments and records how far the log is durable. A record is live until it is
 * superseded or truncated. A segment is dead if it has no live records, and sparse if it has few.
 */
import { AssertionError, toError } from '../../errors.js';
import { type LogRecord, RecordKind } from '../engine.js';
import { isLackOfDescriptors, isLackOfSpace, type LogFiles } from '../files.js';
import { recordBytes } from '../format/format.js';
import { type LogPosition, type Marks, type MarksRecord, SEGMENTS_MAX } from '../format/marks.js';
import { type AppendQueue, RecordKeys } from './append_queue.js';
import type { LogContents, Segment } from './contents.js';
import { SegmentReader } from './segment_reader.js';
import type { SpareSegments } from './spare_segments.js';

/** Delay between a commit and the write of the marks that cover it. */
const MARKS_INTERVAL_MS = 200;
/** Delay before preparing a spare again after running out of space. */
const SPACE_RETRY_MS = 1000;
/** Compaction copies about this many bytes per batch. */
const COPY_BYTES_MAX = 1024 * 1024;

/** Calls `run` once after `delay_ms`, and returns a function that cancels it. Need not keep the process alive. */
export type StartTimer = (delay_ms: number, run: () => void) => () => void;

/** The part of the portable engine that `Maintenance` uses. */
export interface MaintainedLog {
  readonly files: LogFiles;
  readonly folder: string;
  readonly identity: Uint8Array;
  readonly contents: LogContents;
  readonly queue: AppendQueue;
  readonly spares: SpareSegments;
  readonly marks: Marks;
  /** Ids of lost segments. The marks keep listing them, so that the loss is reported each time the log is opened. */
  readonly missing: readonly number[];
  /** Whether the log's marks file was lost, now or at an earlier opening. */
  readonly marks_lost: boolean;
  /** The segment being written. */
  readonly active: number;
  /** Everything before this position is durable. With `sync: false` it lags behind the written position. */
  readonly durable: LogPosition;
  /** Adds the keys of the batch that is being written. */
  addInFlightKeys(keys: RecordKeys): void;
  /**
   * Syncs the written records if `sync` is false. It is called before starting a segment (so that only the newest can
   * lose records), before removing compacted segments, and before a clean close.
   */
  syncWritten(): Promise<void>;
  /** Called when a spare is ready, or when preparing one failed for lack of space. */
  spareChanged(): void;
  /** Starts the writer after records were queued. */
  wakeWriter(): void;
  /** Puts the log into its failed state, in which every append fails with LOG_POISONED. */
  fail(error: unknown): void;
}

/**
 * Background work of the portable engine, which runs concurrently with the writer. In order of priority, it removes
 * dead segments, prepares the spare, compacts sparse segments and writes the marks file.
 */
export class Maintenance {
  rewritten_bytes = 0;
  private readonly log: MaintainedLog;
  private readonly later: StartTimer;
  private low = false;
  /** Preparing a spare should be retried. `low` stays true until a retry succeeds. */
  private retry_due = false;
  private running = false;
  private stopped = false;
  private woken = false;
  /** The durable position in the most recently written marks. */
  private marked: LogPosition;
  private marks_due = false;
  private cancelMarks: (() => void) | null = null;
  private cancelRetry: (() => void) | null = null;
  private compaction: Compaction | null = null;
  /** Compaction copies are queued and not yet durable. */
  private copying = false;
  private readonly waiters: (() => void)[] = [];

  /** `low_on_space` is true if recovery has just failed to create a segment for lack of space. */
  constructor(log: MaintainedLog, later: StartTimer, low_on_space: boolean) {
    this.log = log;
    this.later = later;
    this.marked = log.durable;
    if (low_on_space) this.enterLowSpace();
  }

  /** There is no spare, and no space for one. */
  get low_on_space(): boolean {
    return this.low;
  }

  get busy(): boolean {
    return this.running;
  }

  /** Checks for work. Call it after a commit, a segment rotation or a truncation. */
  wake(): void {
    this.woken = true;
    if (!this.running && !this.stopped) void this.run();
    if (this.cancelMarks !== null || this.stopped || samePosition(this.marked, this.log.durable)) return;
    this.cancelMarks = this.later(MARKS_INTERVAL_MS, () => {
      this.cancelMarks = null;
      this.marks_due = true;
      this.wake();
    });
  }

  /** Resolves after the current step, or immediately if idle. The caller must check its condition again. */
  async changed(): Promise<void> {
    if (!this.running) return;
    await new Promise<void>((resolve) => {
      this.waiters.push(resolve);
    });
  }

  /** Prevents further steps, without waiting for the current one. */
  halt(): void {
    this.stopped = true;
    this.cancelMarks?.();
    this.cancelRetry?.();
  }

  /** Prevents further steps and waits for the current one. */
  async stop(): Promise<void> {
    this.halt();
    while (this.running) await this.changed();
  }

  /** Builds the current content of the marks, omitting the segments in `without`. */
  marksRecord(without: readonly Segment[] = []): MarksRecord {
    const { contents, missing, marks_lost, durable } = this.log;
    const removed = new Set(without.map(({ id }) => id));
    const segments = [...contents.segments.keys(), ...missing].filter((id) => !removed.has(id));
    return { durable, segments: segments.sort((a, b) => a - b), clean: false, lost: marks_lost };
  }

  private async run(): Promise<void> {
    this.running = true;
    try {
      // Yield, so that the first step sees all changes of this turn.
      await Promise.resolve();
      while (!this.stopped && (await this.step())) this.notifyWaiters();
    } catch (error) {
      this.log.fail(error);
    }
    this.running = false;
    this.notifyWaiters();
  }

  private notifyWaiters(): void {
    for (const resolve of this.waiters.splice(0)) resolve();
  }

  /** Performs the most urgent task. Returns false if there is nothing to do. */
  private async step(): Promise<boolean> {
    this.woken = false;
    const progressed =
      (await this.removeDead()) || (await this.prepareSpare()) || (await this.copyLive()) || (await this.writeMarks());
    return progressed || this.woken;
  }

  private async removeDead(): Promise<boolean> {
    const { contents, active, files, folder, marks, spares } = this.log;
    const dead: Segment[] = [];
    for (const segment of contents.deadBefore(active)) if (await canRemove(segment)) dead.push(segment);
    if (dead.length === 0) return false;
    // The records that superseded those in the dead segments, including compaction copies, must be durable first.
    await this.log.syncWritten();
    // Update the marks before removing files: recovery reports a listed segment without a file as lost.
    const record = this.marksRecord(dead);
    await marks.write(record);
    this.marked = record.durable;
    spares.updateDemand();
    for (const segment of dead) {
      if (segment === this.compaction?.segment) this.compaction = null;
      contents.removeSegment(segment);
      segment.retired = true;
      const reusable = segment.readers === 0;
      if (reusable) await segment.file.close();
      await spares.retire(segment.id, segment.size_bytes, reusable);
    }
    await files.syncFolder(folder);
    // The removal may have freed enough space for a spare.
    this.retry_due = true;
    return true;
  }

  private async prepareSpare(): Promise<boolean> {
    const { spares, active, contents } = this.log;
    if (spares.has(active + 1) || (this.low && !this.retry_due)) return false;
    this.retry_due = false;
    if (contents.segments.size + this.log.missing.length >= SEGMENTS_MAX) {
      this.enterLowSpace();
      return true;
    }
    try {
      await spares.prepare(active + 1, (error) => {
        if (!isLackOfSpace(error)) this.log.fail(error);
      });
      this.low = false;
      this.log.spareChanged();
    } catch (error) {
      if (!isLackOfSpace(error)) throw error;
      this.enterLowSpace();
    }
    return true;
  }

  private enterLowSpace(): void {
    this.low = true;
    this.log.spareChanged();
    this.cancelRetry?.();
    this.cancelRetry = this.later(SPACE_RETRY_MS, () => {
      this.cancelRetry = null;
      this.retry_due = true;
      this.wake();
    });
  }

  /** Appends the next chunk of a sparse segment's live records. The following chunk waits until this one is durable. */
  private async copyLive(): Promise<boolean> {
    const { contents, active, identity } = this.log;
    if (this.copying) return false;
    if (this.compaction === null) {
      // Tolerate one segment of dead bytes. If entries are truncated oldest first, only the oldest segment is sparse.
      // It will soon be dead, so copying its records would be wasted work.
      const slack_bytes = this.low ? 0 : contents.segment(active).size_bytes;
      const segment = contents.sparseBefore(active, slack_bytes);
      if (segment === null) return false;
      const reader = new SegmentReader(segment.file, segment.id, identity, segment.size_bytes);
      this.compaction = { segment, reader, skipped: false };
    }
    const { segment, reader, skipped } = this.compaction;
    const chunk = await this.readChunk(segment, reader);
    if (chunk === null) {
      this.compaction = null;
      return false;
    }
    if (chunk.length > 0) return this.copy(this.compaction, chunk);
    this.compaction = null;
    // The whole segment was read, and its live records were copied unless they were damaged or skipped. If any other
    // live record remains, the reader did not find it, so its header must be unreadable.
    if (segment.live_records > 0 && segment.damaged.size === 0 && !skipped) contents.noteUnreadable(segment);
    return segment.live_records === 0;
  }

  /** Reads the segment's next live records, enough for one batch. Returns null if no file descriptor is available. */
  private async readChunk(segment: Segment, reader: SegmentReader): Promise<CopiedRecord[] | null> {
    const { contents } = this.log;
    const chunk: CopiedRecord[] = [];
    let bytes = 0;
    while (bytes < COPY_BYTES_MAX) {
      const record = await reader.next((found) => contents.isLive(found)).catch(rethrowAssertion);
      if (isLackOfDescriptors(record)) return null;
      if (record instanceof Error) {
        // Keep the segment, because its unreadable records can be neither copied nor dropped.
        contents.noteUnreadable(segment);
        break;
      }
      if (record === null) break;
      const { kind, group, instance, offset } = record;
      // Copy state records from memory, where they are known to be intact.
      const state = kind === RecordKind.state ? (contents.states.latest(group, instance)?.body ?? null) : null;
      const body = kind === RecordKind.state ? state : record.body;
      if (body === null) {
        contents.noteDamaged(segment, offset);
        break;
      }
      chunk.push({ kind: record.kind, group, instance, body: [body], offset });
      bytes += recordBytes(body.length);
    }
    return chunk;
  }

  private copy(compaction: Compaction, chunk: readonly CopiedRecord[]): boolean {
    const { contents, queue } = this.log;
    const { segment } = compaction;
    // The log is closing and would not wait for the copies.
    if (this.stopped) return false;
    const waiting = new RecordKeys();
    queue.addKeysTo(waiting);
    this.log.addInFlightKeys(waiting);
    const living = chunk.filter((record) => contents.isLive({ segment: segment.id, body_bytes: 0, ...record }));
    // Skip records with a newer version in flight. The copy would land after that version and supersede it.
    const copies = living.filter((record) => !waiting.has(record));
    if (copies.length < living.length) compaction.skipped = true;
    if (copies.length === 0) return true;
    const bytes = copies.reduce((sum, { body }) => sum + recordBytes(body[0]?.length ?? 0), 0);
    // On a full disk, use the rest of the newest segment only if that frees a whole segment.
    if (this.low && !queue.fits(segment.live_bytes)) {
      this.compaction = null;
      return false;
    }
    this.rewritten_bytes += bytes;
    this.copying = true;
    queue.appendCopies(copies, segment.id, () => {
      this.copying = false;
      this.wake();
    });
    this.log.wakeWriter();
    return true;
  }

  private async writeMarks(): Promise<boolean> {
    if (!this.marks_due) return false;
    this.marks_due = false;
    const record = this.marksRecord();
    await this.log.marks.write(record);
    this.marked = record.durable;
    return true;
  }
}

function rethrowAssertion(error: unknown): Error {
  if (error instanceof AssertionError) throw error;
  return toError(error);
}

/** Whether the segment's file may be unlinked. If it has readers, it is first kept open so that they can finish. */
async function canRemove({ file, readers }: Segment): Promise<boolean> {
  if (readers === 0) return true;
  try {
    await file.keepOpen();
    return true;
  } catch (error) {
    rethrowAssertion(error);
    return false;
  }
}

interface Compaction {
  readonly segment: Segment;
  readonly reader: SegmentReader;
  /** A live record was not copied because a newer version was in flight. */
  skipped: boolean;
}

interface CopiedRecord extends LogRecord {
  readonly offset: number;
}

function samePosition(a: LogPosition, b: LogPosition): boolean {
  return a.segment === b.segment && a.offset === b.offset;
}

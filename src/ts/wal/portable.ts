/**
 * The portable engine, written in TypeScript; its parts are in portable/. It is used when the Rust addon is
 * unavailable, and on simulated disks. Files, clock and timers are injected, so that simulations are deterministic.
 *
 * Records are appended to segment files, and a full segment is closed with a seal record. Background maintenance
 * prepares the next segment file (the spare) and writes the marks file, which lists the segments and records how far
 * the log is durable.
 */

import { join } from 'node:path';
import { AssertionError, assert, errorMessage, PhxError } from '../errors.js';
import {
  type InstanceBounds,
  type LogEngine,
  type LogEntry,
  type LogOptions,
  type LogRecord,
  type LogStats,
  RecordKind,
  type RecoveryReport,
} from './engine.js';
import type { FolderLock, LogFiles } from './files.js';
import {
  BLOCK_BYTES,
  blockBytes,
  decodeRecordHeader,
  emptyHeader,
  IDENTITY_BYTES,
  RECORD_HEADER_BYTES,
  recordBytes,
  SEGMENT_BYTES_DEFAULT,
  SEGMENT_BYTES_MAX,
  SEGMENT_BYTES_MIN,
  segmentName,
} from './format/format.js';
import type { LogPosition, Marks } from './format/marks.js';
import { NodeFiles } from './node_files.js';
import { type AppendDone, AppendQueue, type Batch, closedError, type RecordKeys } from './portable/append_queue.js';
import type { LogContents } from './portable/contents.js';
import { EntryReader } from './portable/entry_reader.js';
import { type MaintainedLog, Maintenance, type StartTimer } from './portable/maintenance.js';
import { type RecoveredLog, recoverLog } from './portable/recovery.js';
import type { OpenFiles } from './portable/segment_file.js';
import { RETIRED_MIN, type SpareSegments } from './portable/spare_segments.js';

/** The engine's dependencies. They default to the real file system, clock and timers. */
export interface PortableEnvironment {
  readonly files?: LogFiles;
  /** Milliseconds, monotonic; only for `recovery.elapsed_ms`. */
  readonly clock_ms?: () => number;
  readonly later?: StartTimer;
}

/**
 * Opens the log in a folder with the portable engine.
 *
 * @throws PhxError LOG_LOCKED, LOG_IDENTITY, LOG_FORMAT (written by a newer release), LOG_IO
 */
export async function openPortable(options: LogOptions, environment: PortableEnvironment = {}): Promise<LogEngine> {
  const { folder, identity, segment_bytes = SEGMENT_BYTES_DEFAULT, sync = true, retired_max = RETIRED_MIN } = options;
  checkOptions(identity, segment_bytes);
  const files = environment.files ?? new NodeFiles();
  const clock_ms = environment.clock_ms ?? (() => performance.now());
  let lock: FolderLock | null = null;
  try {
    await files.makeFolder(folder);
    lock = await files.lockFolder(folder);
    const started_ms = clock_ms();
    const recovered = await recoverLog(files, { folder, identity, segment_bytes, retired_max });
    const recovery = { ...recovered.report, elapsed_ms: clock_ms() - started_ms };
    const settings = { folder, identity, segment_bytes, sync, retired_max };
    return new PortableLog(settings, files, lock, recovered, recovery, environment.later ?? startUnrefTimer);
  } catch (error) {
    await lock?.release();
    throw error instanceof PhxError ? error : ioError(`cannot open the log in ${folder}`, error);
  }
}

/** Asserts the limits on options that both engines share. */
export function checkOptions(identity: Uint8Array, segment_bytes: number): void {
  assert(identity.length === IDENTITY_BYTES, `identity has ${IDENTITY_BYTES} bytes`);
  const inRange = segment_bytes >= SEGMENT_BYTES_MIN && segment_bytes <= SEGMENT_BYTES_MAX;
  assert(inRange && segment_bytes % BLOCK_BYTES === 0, 'segment_bytes is a multiple of 4096 from 8 KiB to 1 GiB');
}

function ioError(what: string, cause: unknown): PhxError {
  return new PhxError('LOG_IO', `${what}: ${errorMessage(cause)}`, { cause });
}

function startUnrefTimer(delay_ms: number, run: () => void): () => void {
  const timer = setTimeout(run, delay_ms);
  timer.unref();
  return () => clearTimeout(timer);
}

class PortableLog implements LogEngine, MaintainedLog {
  readonly engine = 'portable';
  readonly recovery: RecoveryReport;
  readonly folder: string;
  readonly identity: Uint8Array;
  readonly files: LogFiles;
  readonly contents: LogContents;
  readonly queue: AppendQueue;
  readonly spares: SpareSegments;
  readonly marks: Marks;
  readonly missing: readonly number[];
  /** Whether the log's marks file was lost, now or at an earlier opening. */
  readonly marks_lost: boolean;
  /** Id of the segment being written. All earlier segments are sealed. */
  active: number;
  durable: LogPosition;
  /** Everything before this position is written, though not necessarily synced. */
  private written: LogPosition;
  private readonly open_files: OpenFiles;
  private readonly segment_bytes: number;
  private readonly sync: boolean;
  private readonly lock: FolderLock;
  private readonly reader: EntryReader;
  private readonly maintenance: Maintenance;
  private running = false;
  /** The writer is waiting for the next segment to be prepared. */
  private awaiting_spare = false;
  /** The batch that is being written. */
  private in_flight: Batch | null = null;
  private readonly waiters: (() => void)[] = [];
  private failure: PhxError | null = null;
  private closing: Promise<void> | null = null;
  private appended_records = 0;
  private appended_states = 0;
  private appended_bytes = 0;
  private written_bytes = 0;
  private syncs = 0;

  constructor(
    options: Required<LogOptions>,
    files: LogFiles,
    lock: FolderLock,
    recovered: RecoveredLog,
    recovery: RecoveryReport,
    later: StartTimer,
  ) {
    const { contents, open_files, spares, marks, missing, marks_lost, tail } = recovered;
    this.folder = options.folder;
    this.identity = options.identity;
    this.segment_bytes = options.segment_bytes;
    this.sync = options.sync;
    this.files = files;
    this.lock = lock;
    this.contents = contents;
    this.open_files = open_files;
    this.spares = spares;
    this.marks = marks;
    this.missing = missing;
    this.marks_lost = marks_lost;
    this.recovery = recovery;
    this.active = tail.segment;
    this.written = { segment: tail.segment, offset: tail.offset };
    this.durable = this.written;
    this.queue = new AppendQueue(options.identity, options.segment_bytes, tail, () => !this.low_on_space);
    this.reader = new EntryReader(contents, options.identity);
    this.maintenance = new Maintenance(this, later, tail.sealed);
    this.maintenance.wake();
  }

  get low_on_space(): boolean {
    return this.maintenance.low_on_space;
  }

  get tail_bytes(): number {
    return this.queue.tail_bytes;
  }

  groups(): number[] {
    return this.contents.groups();
  }

  bounds(group: number): InstanceBounds | null {
    return this.contents.entries.bounds(group);
  }

  has(group: number, instance: number): boolean {
    return this.contents.entries.get(group, instance) !== null;
  }

  state(group: number, slot: number): Uint8Array | null {
    return this.contents.states.get(group, slot);
  }

  append(records: readonly LogRecord[], done: AppendDone): void {
    const refusal = this.closing !== null ? closedError() : this.failure;
    if (refusal !== null) {
      queueMicrotask(() => done(refusal));
      return;
    }
    this.appended_bytes += this.queue.append(records, done);
    this.appended_records += records.length;
    for (const { kind } of records) if (kind === RecordKind.state) this.appended_states++;
    this.wakeWriter();
  }

  async read(group: number, instance: number): Promise<Uint8Array | null> {
    this.checkOpen();
    return this.reader.read(group, instance);
  }

  async readRange(group: number, from: number, through: number, bytes_max: number): Promise<LogEntry[]> {
    this.checkOpen();
    return this.reader.readRange(group, from, through, bytes_max);
  }

  async readPart(group: number, instance: number, offset: number, bytes: number): Promise<Uint8Array | null> {
    this.checkOpen();
    return this.reader.readPart(group, instance, offset, bytes);
  }

  truncate(group: number, before: number): void {
    this.checkOpen();
    this.contents.truncate(group, before);
    this.maintenance.wake();
  }

  stats(): LogStats {
    const { segments, segment_bytes, live_bytes, entries } = this.contents;
    return {
      segments: segments.size,
      disk_bytes: segment_bytes + this.spares.disk_bytes,
      live_bytes,
      appended_records: this.appended_records,
      appended_states: this.appended_states,
      appended_bytes: this.appended_bytes,
      rewritten_bytes: this.maintenance.rewritten_bytes,
      written_bytes: this.written_bytes + this.spares.written_bytes,
      syncs: this.syncs,
      index_bytes: entries.bytes,
    };
  }

  async settled(): Promise<void> {
    for (;;) {
      if (this.maintenance.busy) await this.maintenance.changed();
      else if (this.running && !(this.awaiting_spare && this.low_on_space)) await this.changed();
      else return;
    }
  }

  close(): Promise<void> {
    this.closing ??= this.shutDown().catch((error: unknown) => {
      throw error instanceof AssertionError ? error : ioError(`cannot close the log in ${this.folder}`, error);
    });
    return this.closing;
  }

  wakeWriter(): void {
    if (!this.running && this.failure === null) void this.run();
  }

  addInFlightKeys(keys: RecordKeys): void {
    if (this.in_flight !== null) keys.addBatch(this.in_flight);
  }

  async syncWritten(): Promise<void> {
    const { written } = this;
    if (this.sync || written === this.durable) return;
    await this.contents.segment(written.segment).file.writable.sync();
    this.durable = written;
  }

  spareChanged(): void {
    this.notifyWaiters();
  }

  fail(error: unknown): void {
    if (error instanceof AssertionError) throw error;
    const cause = errorMessage(error);
    this.failure ??= new PhxError('LOG_POISONED', `a write or sync of the log failed: ${cause}`, { cause: error });
    this.maintenance.halt();
    if (!this.running) this.failPending(this.failure);
    this.notifyWaiters();
  }

  private async shutDown(): Promise<void> {
    this.notifyWaiters();
    while (this.running) await this.changed();
    await this.maintenance.stop();
    await this.reader.whenIdle();
    try {
      if (this.failure === null) await this.syncWritten();
      if (this.failure === null) await this.marks.writeClean(this.maintenance.marksRecord());
    } catch (error) {
      throw ioError('the log is closed, but its marks could not be written', error);
    } finally {
      await this.release();
    }
  }

  private async release(): Promise<void> {
    try {
      await this.contents.closeFiles();
      await this.spares.close();
      await this.marks.close();
    } finally {
      await this.lock.release();
    }
  }

  private checkOpen(): void {
    if (this.closing !== null) throw closedError();
  }

  /** Resolves at the next state change. The caller must check its condition again. */
  private async changed(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.waiters.push(resolve);
    });
  }

  private notifyWaiters(): void {
    for (const resolve of this.waiters.splice(0)) resolve();
  }

  /** Writes batches until the queue is empty. Rejects only on a bug: a failed assertion, or a `done` that throws. */
  private async run(): Promise<void> {
    this.running = true;
    // Yield, so that the other appends of this turn join the first batch.
    await Promise.resolve();
    while (this.failure === null) {
      const batch = this.queue.take();
      if (batch === null) break;
      this.in_flight = batch;
      try {
        await this.commit(batch);
      } catch (error) {
        if (isFull(error)) this.failure ??= error;
        else this.fail(error);
      }
      this.in_flight = null;
      for (const done of batch.done) done(this.failure);
    }
    if (this.failure !== null) this.failPending(this.failure);
    // No await may separate this from the last `take`, or an append in between would never be written.
    this.running = false;
    this.notifyWaiters();
  }

  private failPending(failure: PhxError): void {
    for (let batch = this.queue.take(); batch !== null; batch = this.queue.take()) {
      for (const done of batch.done) done(failure);
    }
  }

  private async commit(batch: Batch): Promise<void> {
    if (batch.used_bytes === 0) return;
    if (batch.segment !== this.active) await this.rotate(batch.segment);
    const { file, size_bytes } = this.contents.segment(batch.segment);
    const end = batch.start + batch.used_bytes;
    assert(end <= size_bytes, 'a batch lies within its segment');
    await file.writable.write([batch.buffer.subarray(0, batch.used_bytes)], batch.start);
    if (this.sync) {
      await file.writable.sync();
      this.syncs++;
    }
    // A maintenance write may have failed meanwhile. After any failed write, no append may be reported durable.
    if (this.failure !== null) throw this.failure;
    this.written_bytes += blockBytes(batch.start, end);
    this.written = { segment: batch.segment, offset: end };
    if (this.sync) this.durable = this.written;
    this.index(batch);
    this.queue.recycle(batch);
    this.maintenance.wake();
  }

  /** Switches to the next segment, waiting until maintenance has prepared the spare. */
  private async rotate(id: number): Promise<void> {
    while (!this.spares.has(id)) {
      if (this.failure !== null) throw this.failure;
      if (this.closing !== null && this.low_on_space) throw fullError();
      this.awaiting_spare = true;
      this.notifyWaiters();
      await this.changed();
    }
    this.awaiting_spare = false;
    await this.syncWritten();
    const file = await this.spares.take(id);
    this.spares.taken();
    const { file: sealed } = this.contents.segment(this.active);
    this.contents.addSegment(id, this.open_files.adopt(join(this.folder, segmentName(id)), file), this.segment_bytes);
    this.active = id;
    // The sealed segment is read-only, so its file may be closed while idle.
    await sealed.release();
    this.maintenance.wake();
  }

  /** Makes the records of a durable batch visible. */
  private index(batch: Batch): void {
    const { segment, copied_from } = batch;
    const header = emptyHeader();
    for (let at = 0; at < batch.used_bytes; at += recordBytes(header.body_bytes)) {
      decodeRecordHeader(batch.buffer, at, header);
      const { kind, group, instance, body_bytes } = header;
      if (kind !== RecordKind.entry && kind !== RecordKind.state) continue;
      // Ignore a compaction copy whose original was truncated or superseded meanwhile.
      if (copied_from !== 0 && this.contents.segmentOf(kind, group, instance) !== copied_from) continue;
      const start = at + RECORD_HEADER_BYTES;
      const isState = kind === RecordKind.state;
      // Copy with Buffer.alloc. A copy from Node's buffer pool would keep the pool's whole slab in memory.
      const body = isState ? Buffer.alloc(body_bytes, batch.buffer.subarray(start, start + body_bytes)) : null;
      this.contents.put({ kind, group, instance, segment, offset: batch.start + at, body_bytes }, body);
    }
  }
}

function fullError(): PhxError {
  return new PhxError('LOG_FULL', 'the log was closed before there was space for the pending appends', {
    retryable: true,
  });
}

function isFull(error: unknown): error is PhxError {
  return error instanceof PhxError && error.code === 'LOG_FULL';
}

import { assert, PhxError } from '../../errors.js';
import { type LogEntry, RecordKind } from '../engine.js';
import { isLackOfDescriptors } from '../files.js';
import { crc32c } from '../format/crc32c.js';
import { emptyHeader, RECORD_HEADER_BYTES, readRecordHeader, recordBytes, segmentSeed } from '../format/format.js';
import type { LogContents, Segment } from './contents.js';
import type { LocatedEntry, Location } from './entry_index.js';

/** Entries up to this far apart may share one read. */
const READ_GAP_BYTES_MAX = 64 * 1024;
/** Size limit of a shared read. A single entry may be larger. */
const READ_BYTES_MAX = 1024 * 1024;
/** A read fetches at most this multiple of the requested bytes. The gaps between entries hold other groups' records. */
const READ_RATIO_MAX = 4;
/** Maximum number of concurrent file reads per call. */
const READS_AT_ONCE_MAX = 64;

/** Reads entries from the segment files and verifies them. Nearby entries are fetched with a single read. */
export class EntryReader {
  private readonly contents: LogContents;
  private readonly identity: Uint8Array;
  private reads = 0;
  private idle: (() => void) | null = null;

  constructor(contents: LogContents, identity: Uint8Array) {
    this.contents = contents;
    this.identity = identity;
  }

  /** Implements `LogEngine.read`. */
  async read(group: number, instance: number): Promise<Uint8Array | null> {
    const location = this.contents.entries.get(group, instance);
    if (location === null) return null;
    const [entry] = await this.readLocated(group, [{ instance, ...location }]);
    return entry?.body ?? null;
  }

  /** Implements `LogEngine.readRange`. */
  readRange(group: number, from: number, through: number, bytes_max: number): Promise<LogEntry[]> {
    return this.readLocated(group, this.contents.entries.range(group, from, through, bytes_max));
  }

  /** Implements `LogEngine.readPart`. */
  async readPart(group: number, instance: number, offset: number, bytes: number): Promise<Uint8Array | null> {
    const location = this.contents.entries.get(group, instance);
    if (location === null || offset + bytes > location.body_bytes) return null;
    const part = Buffer.allocUnsafeSlow(bytes);
    const start = location.offset + RECORD_HEADER_BYTES + offset;
    await this.withPinned([location], () => readInto(part, this.contents.segment(location.segment), start, group));
    return part;
  }

  /** Resolves when no read is in flight. The caller must not start new reads. */
  async whenIdle(): Promise<void> {
    if (this.reads === 0) return;
    await new Promise<void>((resolve) => {
      this.idle = resolve;
    });
  }

  private readLocated(group: number, located: readonly LocatedEntry[]): Promise<LogEntry[]> {
    return this.withPinned(located, (segments) => this.readRuns(group, segments, runsOf(located)));
  }

  /** Pins the segments of some entries while `read` runs, so that a truncation cannot remove one of the files. */
  private async withPinned<Result>(
    located: readonly Location[],
    read: (segments: ReadonlyMap<number, Segment>) => Promise<Result>,
  ): Promise<Result> {
    const segments = new Map<number, Segment>();
    for (const { segment } of located) {
      if (!segments.has(segment)) segments.set(segment, this.contents.segment(segment));
    }
    for (const segment of segments.values()) segment.readers++;
    this.reads++;
    try {
      return await read(segments);
    } finally {
      for (const segment of segments.values()) {
        segment.readers--;
        if (segment.retired && segment.readers === 0) await segment.file.close();
      }
      this.reads--;
      if (this.reads === 0) this.idle?.();
    }
  }

  /** Reads the runs (sets of nearby entries) concurrently, because each read costs a round trip to the thread pool. */
  private async readRuns(
    group: number,
    segments: ReadonlyMap<number, Segment>,
    runs: readonly Run[],
  ): Promise<LogEntry[]> {
    const bytes = Buffer.allocUnsafeSlow(runs.reduce((sum, run) => sum + run.end - run.start, 0));
    const entries: LogEntry[] = [];
    let at = 0;
    for (let first = 0; first < runs.length; first += READS_AT_ONCE_MAX) {
      const reads = runs.slice(first, first + READS_AT_ONCE_MAX).map((run) => {
        const target = bytes.subarray(at, at + run.end - run.start);
        at += target.length;
        return this.readRun(group, segments, run, target);
      });
      // Wait for all reads before throwing, so that none of them outlives the pin on its segment.
      for (const read of await Promise.allSettled(reads)) {
        if (read.status === 'rejected') throw read.reason;
        entries.push(...read.value);
      }
    }
    return entries;
  }

  private async readRun(
    group: number,
    segments: ReadonlyMap<number, Segment>,
    run: Run,
    bytes: Buffer,
  ): Promise<LogEntry[]> {
    const segment = segments.get(run.segment);
    assert(segment !== undefined, 'the segments of all entries were looked up');
    await readInto(bytes, segment, run.start, group);
    return run.entries.map((entry) => {
      const body = this.checkedBody(bytes, entry.offset - run.start, entry, group, entry.instance);
      return { instance: entry.instance, body };
    });
  }

  private checkedBody(bytes: Buffer, at: number, location: Location, group: number, instance: number): Uint8Array {
    const header = emptyHeader();
    const seed = segmentSeed(this.identity, location.segment);
    const start = at + RECORD_HEADER_BYTES;
    const end = start + location.body_bytes;
    const valid =
      readRecordHeader(bytes, at, location.offset, seed, header) &&
      header.kind === RecordKind.entry &&
      header.group === group &&
      header.instance === instance &&
      header.body_bytes === location.body_bytes &&
      crc32c(bytes, start, end) === header.body_crc;
    if (valid) return new Uint8Array(bytes.buffer, bytes.byteOffset + start, location.body_bytes);
    const where = `segment ${location.segment}, offset ${location.offset}`;
    throw new PhxError('LOG_CORRUPT', `entry ${instance} of group ${group} is damaged (${where})`);
  }
}

/** Fills `bytes` from an offset of a segment, and with zeros beyond the end of the file. */
async function readInto(bytes: Buffer, { id, file }: Segment, start: number, group: number): Promise<void> {
  const filled = await file.read(bytes, start).catch((cause: unknown) => {
    const what = `cannot read segment ${id} of the log (group ${group})`;
    throw new PhxError(isLackOfDescriptors(cause) ? 'LOG_IO' : 'LOG_CORRUPT', what, { cause });
  });
  bytes.fill(0, filled);
}

/** Entries that are fetched by one read of `segment` from `start` to `end`. */
interface Run {
  readonly segment: number;
  readonly start: number;
  end: number;
  /** Total size of the requested records, without the gaps. */
  wanted: number;
  readonly entries: LocatedEntry[];
}

function runsOf(located: readonly LocatedEntry[]): Run[] {
  const runs: Run[] = [];
  let run: Run | null = null;
  for (const entry of located) {
    const bytes = recordBytes(entry.body_bytes);
    const end = entry.offset + bytes;
    if (run !== null && isNear(run, entry, end, run.wanted + bytes)) {
      run.end = end;
      run.wanted += bytes;
      run.entries.push(entry);
    } else {
      run = { segment: entry.segment, start: entry.offset, end, wanted: bytes, entries: [entry] };
      runs.push(run);
    }
  }
  return runs;
}

/** Whether `entry`, which ends at `end`, can join the run. `wanted` is the run's requested size including it. */
function isNear(run: Run, entry: LocatedEntry, end: number, wanted: number): boolean {
  const gap = entry.offset - run.end;
  const bytes = end - run.start;
  const close = entry.segment === run.segment && gap >= 0 && gap <= READ_GAP_BYTES_MAX;
  return close && bytes <= READ_BYTES_MAX && bytes <= READ_RATIO_MAX * wanted;
}

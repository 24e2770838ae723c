import { RecordKind } from '../engine.js';
import type { LogFile } from '../files.js';
import { crc32c } from '../format/crc32c.js';
import {
  EngineKind,
  emptyHeader,
  RECORD_HEADER_BYTES,
  readRecordHeader,
  recordBytes,
  SEGMENT_HEADER_BYTES,
  segmentSeed,
} from '../format/format.js';
import type { LocatedRecord } from './contents.js';

const WINDOW_BYTES = 1024 * 1024;

/** A record and its body. The body is null if it is damaged. */
interface ReadRecord extends LocatedRecord {
  readonly kind: RecordKind;
  readonly body: Buffer | null;
}

/**
 * Iterates over the records of a full segment for compaction. It holds one chunk of the file, the window, in memory at
 * a time.
 */
export class SegmentReader {
  private readonly file: Pick<LogFile, 'read'>;
  private readonly segment: number;
  private readonly seed: number;
  private size_bytes: number;
  private window = Buffer.alloc(0);
  private window_start = 0;
  private offset = SEGMENT_HEADER_BYTES;

  constructor(file: Pick<LogFile, 'read'>, segment: number, identity: Uint8Array, size_bytes: number) {
    this.file = file;
    this.segment = segment;
    this.seed = segmentSeed(identity, segment);
    this.size_bytes = size_bytes;
  }

  /**
   * Returns the next record that `wanted` accepts, or null at the segment's closing seal record or the end of the file.
   * Skips unreadable ranges.
   */
  async next(wanted: (record: LocatedRecord) => boolean): Promise<ReadRecord | null> {
    const header = emptyHeader();
    for (;;) {
      const at = await this.loadWindow(RECORD_HEADER_BYTES);
      if (this.offset + RECORD_HEADER_BYTES > this.size_bytes) return null;
      if (!readRecordHeader(this.window, at, this.offset, this.seed, header)) {
        this.offset += 8;
        continue;
      }
      const { kind, group, instance, body_bytes } = header;
      if (kind === EngineKind.seal) return null;
      const record: LocatedRecord = { kind, group, instance, segment: this.segment, offset: this.offset, body_bytes };
      const keyed = kind === RecordKind.entry || kind === RecordKind.state;
      if (keyed && wanted(record)) {
        const start = (await this.loadWindow(recordBytes(body_bytes))) + RECORD_HEADER_BYTES;
        const body = this.window.subarray(start, start + body_bytes);
        const valid = body.length === body_bytes && crc32c(body) === header.body_crc;
        this.offset += recordBytes(body_bytes);
        return { body: valid ? body : null, ...record, kind };
      }
      this.offset += recordBytes(body_bytes);
    }
  }

  /** Ensures that the window holds `bytes` from the current offset, up to the end of file. Returns their index. */
  private async loadWindow(bytes: number): Promise<number> {
    const end = Math.min(this.offset + bytes, this.size_bytes);
    if (this.offset >= this.window_start && end <= this.window_start + this.window.length) {
      return this.offset - this.window_start;
    }
    const length = Math.min(Math.max(bytes, WINDOW_BYTES), this.size_bytes - this.offset);
    // Allocate a new buffer, because records returned earlier still point into the old one.
    const window = Buffer.allocUnsafeSlow(Math.max(0, length));
    const filled = await this.file.read(window, this.offset);
    this.window = window.subarray(0, filled);
    // The file is shorter than expected.
    if (filled < window.length) this.size_bytes = this.offset + filled;
    this.window_start = this.offset;
    return 0;
  }
}

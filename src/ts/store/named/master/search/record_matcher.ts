import { NO_BYTES, WireReader } from '../../../../common/encoding/wire_reader.js';
import { RecordTag } from '../../../../common/stream/stream_records.js';
import { gzip, hasZstd, zstd } from '../../../../protocol/compression.js';
import { BODY_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { TextMatcher } from './text_matcher.js';

/** A body is decompressed in one turn, so it may grow only to the size of an uncompressed message. */
const COMPRESSORS = (hasZstd() ? [gzip, zstd] : [gzip]).map((create) =>
  create({ decompressed_bytes_max: BODY_BYTES_MAX }),
);

/** Finds a text in the body, the key or a header's value of a record, without decoding the record. */
export class RecordMatcher {
  /** The total size of the items of pubs that it has decompressed. */
  decompressed_bytes = 0;
  readonly #text: TextMatcher;
  readonly #reader = new WireReader(NO_BYTES);

  constructor(text: string) {
    this.#text = new TextMatcher(text);
  }

  matches(record: Uint8Array): boolean {
    const reader = this.#reader;
    reader.bytes = record;
    reader.end = record.length;
    let body_start = 0;
    let body_end = 0;
    let buffer_type = 0;
    for (reader.pos = 0; reader.pos < reader.end; ) {
      const tag = reader.tag();
      if (tag === RecordTag.body) {
        body_end = reader.contentEnd();
        body_start = reader.pos;
        reader.pos = body_end;
      } else if (tag === RecordTag.key) {
        if (this.#isInField()) return true;
      } else if (tag === RecordTag.header) {
        if (this.#isInHeader()) return true;
      } else if (tag === RecordTag.buffer_type) buffer_type = reader.int32();
      else reader.skip(tag);
    }
    if (buffer_type === 0) return this.#text.isIn(record, body_start, body_end);
    return this.#text.isIn(this.#decompress(record.subarray(body_start, body_end), buffer_type));
  }

  #isInField(): boolean {
    const reader = this.#reader;
    const end = reader.contentEnd();
    const start = reader.pos;
    reader.pos = end;
    return this.#text.isIn(reader.bytes, start, end);
  }

  #isInHeader(): boolean {
    const reader = this.#reader;
    for (const end = reader.contentEnd(); reader.pos < end; ) {
      const tag = reader.tag();
      if (tag !== RecordTag.header_value) reader.skip(tag);
      else if (this.#isInField()) return true;
    }
    return false;
  }

  /** Returns the body as it is if it cannot be decompressed. */
  #decompress(body: Uint8Array, buffer_type: number): Uint8Array {
    const compressor = COMPRESSORS.find((each) => each.buffer_type === buffer_type);
    if (compressor === undefined) return body;
    try {
      const plain = compressor.decompress(body);
      this.decompressed_bytes += Math.max(plain.length, body.length);
      return plain;
    } catch {
      this.decompressed_bytes += BODY_BYTES_MAX;
      return body;
    }
  }
}

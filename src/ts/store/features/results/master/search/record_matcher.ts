import { NO_BYTES, WireReader } from '../../../../../common/encoding/wire_reader.js';
import { HeaderTag, RecordTag } from '../../../../../common/generated/record_tags.js';
import { gzip, hasZstd, zstd } from '../../../../../protocol/compression.js';
import { BODY_BYTES_MAX } from '../../../../../protocol/queues/limits.js';
import { kindOfRecord } from '../../../../../protocol/queues/record_kind.js';
import { TextMatcher } from './text_matcher.js';

/** A body is decompressed in one turn, so it may grow only to the size of an uncompressed message. */
const COMPRESSORS = (hasZstd() ? [gzip, zstd] : [gzip]).map((create) =>
  create({ decompressed_bytes_max: BODY_BYTES_MAX }),
);

/** Checks the kind of a record, and finds a text in its body, its key or a header's value, without decoding it. */
export class RecordMatcher {
  /** The total size of the items of pubs that it has decompressed. */
  decompressed_bytes = 0;
  readonly #text: TextMatcher | undefined;
  readonly #kind: string;
  readonly #reader = new WireReader(NO_BYTES);

  /** An empty text or kind matches every record. */
  constructor(text: string, kind = '') {
    this.#text = text === '' ? undefined : new TextMatcher(text);
    this.#kind = kind;
  }

  matches(record: Uint8Array): boolean {
    this.#reader.bytes = record;
    this.#reader.end = record.length;
    if (this.#kind !== '' && kindOfRecord(record) !== this.#kind) return false;
    return this.#text === undefined || this.#hasText(record, this.#text);
  }

  #hasText(record: Uint8Array, text: TextMatcher): boolean {
    const reader = this.#reader;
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
        if (this.#isInField(text)) return true;
      } else if (tag === RecordTag.headers) {
        if (this.#isInHeader(text)) return true;
      } else if (tag === RecordTag.buffer_type) buffer_type = reader.int32();
      else reader.skip(tag);
    }
    if (buffer_type === 0) return text.isIn(record, body_start, body_end);
    return text.isIn(this.#decompress(record.subarray(body_start, body_end), buffer_type));
  }

  #isInField(text: TextMatcher): boolean {
    const reader = this.#reader;
    const end = reader.contentEnd();
    const start = reader.pos;
    reader.pos = end;
    return text.isIn(reader.bytes, start, end);
  }

  #isInHeader(text: TextMatcher): boolean {
    const reader = this.#reader;
    for (const end = reader.contentEnd(); reader.pos < end; ) {
      const tag = reader.tag();
      if (tag !== HeaderTag.value) reader.skip(tag);
      else if (this.#isInField(text)) return true;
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

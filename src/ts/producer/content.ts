/** The content of an item as it travels: an object through a codec, then compressed if that makes it smaller. */
import { errorMessage } from '../errors.js';
import { type Compressor, identity } from '../protocol/compression.js';
import { type Codec, json } from '../protocol/content_codec.js';
import { RetCode } from '../protocol/ret_code.js';
import { EnqueueError } from '../store_client/enqueue_error.js';

const INT32_MAX = 2 ** 31 - 1;
/** Smaller ones hardly get smaller. */
const COMPRESS_BYTES_MIN = 256;

/** Bytes or a text, as they are. */
export interface BufferContent {
  /** Text is sent as UTF-8. The bytes may be reused as soon as the call has returned its promise. */
  readonly buffer: Uint8Array | string;
  readonly object?: undefined;
  /** How the application encoded the buffer, if it did: it travels as it is, with this number. 0 or left out: not. */
  readonly buffer_type?: number;
}

/** An object, put into bytes by the producer's codec. */
export interface ObjectContent {
  readonly object: unknown;
  readonly buffer?: undefined;
  readonly buffer_type?: undefined;
}

export interface ContentOptions {
  readonly codec?: Codec<unknown> | undefined;
  readonly compressor?: Compressor | undefined;
  readonly compress_bytes_min?: number | undefined;
}

/** A content as bytes. */
export interface EncodedContent {
  /** Before they were compressed. */
  readonly plain: Uint8Array;
  readonly buffer: Uint8Array;
  readonly buffer_type: number;
}

/** See the head of this file. */
export class ContentEncoder {
  readonly #codec: Codec<unknown>;
  readonly #compressor: Compressor;
  readonly #compress_bytes_min: number;

  constructor({ codec, compressor, compress_bytes_min }: ContentOptions = {}) {
    this.#codec = codec ?? json();
    this.#compressor = compressor ?? identity;
    this.#compress_bytes_min = compress_bytes_min ?? COMPRESS_BYTES_MIN;
  }

  /** Throws EnqueueError ARG, or SIZE_TOO_LARGE for a content that consumers could not decompress. */
  encode(content: BufferContent | ObjectContent): EncodedContent {
    const { buffer_type = 0 } = content;
    const plain = this.#plain(content);
    if (!Number.isInteger(buffer_type) || buffer_type < 0 || buffer_type > INT32_MAX) {
      throw new EnqueueError(RetCode.ARG, `buffer_type must be a 31-bit integer, not ${String(buffer_type)}`);
    }
    const asIs = { plain, buffer: plain, buffer_type };
    if (buffer_type !== 0 || this.#compressor.buffer_type === 0 || plain.length < this.#compress_bytes_min) return asIs;
    const { decompressed_bytes_max = Number.POSITIVE_INFINITY } = this.#compressor;
    if (plain.length > decompressed_bytes_max) {
      const message = `a content of ${plain.length} bytes is above decompressed_bytes_max, ${decompressed_bytes_max} bytes`;
      throw new EnqueueError(RetCode.SIZE_TOO_LARGE, message);
    }
    const buffer = attempt('compress', () => this.#compressor.compress(plain));
    return buffer.length < plain.length ? { plain, buffer, buffer_type: this.#compressor.buffer_type } : asIs;
  }

  #plain(content: BufferContent | ObjectContent): Uint8Array {
    const { buffer } = content;
    if (typeof buffer === 'string') return Buffer.from(buffer, 'utf8');
    if (buffer instanceof Uint8Array) return buffer;
    if (buffer === undefined && 'object' in content) return attempt('encode', () => this.#codec.encode(content.object));
    throw new EnqueueError(RetCode.ARG, `buffer must be bytes or a text, not ${typeof buffer}`);
  }
}

/** What codecs and compressors of applications throw can be anything. */
function attempt(what: string, work: () => Uint8Array): Uint8Array {
  try {
    return work();
  } catch (cause) {
    const reason = errorMessage(cause);
    throw new EnqueueError(RetCode.ARG, `cannot ${what} the content of an item: ${reason}`, { cause });
  }
}

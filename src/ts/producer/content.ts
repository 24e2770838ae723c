/** Encodes an item's payload: objects go through the codec, and the bytes are compressed if that shrinks them. */
import { emitWarning, type Warn } from '../common/options/option_check.js';
import { errorMessage } from '../errors.js';
import { type Compressor, identity } from '../protocol/compression.js';
import { type Codec, json } from '../protocol/content_codec.js';
import { RetCode } from '../protocol/ret_code.js';
import { EnqueueError } from '../store_client/enqueue_error.js';

const INT32_MAX = 2 ** 31 - 1;
/** Smaller payloads rarely shrink. */
const COMPRESS_BYTES_MIN = 256;

/** A payload given as bytes or as a string. */
export interface BufferContent {
  /** The payload. A string is sent as UTF-8. The buffer may be reused as soon as the call returns its promise. */
  readonly buffer: Uint8Array | string;
  readonly object?: undefined;
  /**
   * Identifies a compression that the application has already applied. If it is not 0, the buffer is sent unchanged.
   * @default 0
   */
  readonly buffer_type?: number;
}

/** A payload given as an object. */
export interface ObjectContent {
  /** The value that the producer's `codec` encodes. */
  readonly object: unknown;
  readonly buffer?: undefined;
  readonly buffer_type?: undefined;
}

interface ContentOptions {
  readonly codec?: Codec<unknown> | undefined;
  readonly compressor?: Compressor | undefined;
  readonly compress_bytes_min?: number | undefined;
}

/** An encoded payload. */
interface EncodedContent {
  /** The payload before compression. */
  readonly plain: Uint8Array;
  readonly buffer: Uint8Array;
  readonly buffer_type: number;
}

/** Turns payloads into bytes with a producer's codec and compressor. */
export class ContentEncoder {
  readonly #codec: Codec<unknown>;
  readonly #compressor: Compressor;
  readonly #compress_bytes_min: number;
  readonly #warn: Warn;
  #has_warned_of_size = false;

  constructor({ codec, compressor, compress_bytes_min }: ContentOptions = {}, warn: Warn = emitWarning) {
    this.#warn = warn;
    this.#codec = codec ?? json();
    this.#compressor = compressor ?? identity;
    this.#compress_bytes_min = compress_bytes_min ?? COMPRESS_BYTES_MIN;
  }

  /** Throws EnqueueError ARG. */
  encode(content: BufferContent | ObjectContent): EncodedContent {
    const { buffer_type = 0 } = content;
    const plain = this.#plain(content);
    if (!Number.isInteger(buffer_type) || buffer_type < 0 || buffer_type > INT32_MAX) {
      throw new EnqueueError(RetCode.ARG, `buffer_type must be a 31-bit integer, not ${String(buffer_type)}`);
    }
    const as_is = { plain, buffer: plain, buffer_type };
    if (buffer_type !== 0 || this.#compressor.buffer_type === 0 || plain.length < this.#compress_bytes_min)
      return as_is;
    const { decompressed_bytes_max = Number.POSITIVE_INFINITY } = this.#compressor;
    // Only the consumer's limit decides, and it may be higher than the producer's.
    if (plain.length > decompressed_bytes_max && !this.#has_warned_of_size) {
      this.#has_warned_of_size = true;
      const problem = `a payload of ${plain.length} bytes exceeds decompressed_bytes_max, ${decompressed_bytes_max} bytes`;
      this.#warn(`${problem}; only a consumer with a higher limit can decompress it`);
    }
    const buffer = wrapErrors('compress', () => this.#compressor.compress(plain));
    return buffer.length < plain.length ? { plain, buffer, buffer_type: this.#compressor.buffer_type } : as_is;
  }

  #plain(content: BufferContent | ObjectContent): Uint8Array {
    const { buffer } = content;
    if (typeof buffer === 'string') return Buffer.from(buffer, 'utf8');
    if (buffer instanceof Uint8Array) return buffer;
    if (buffer === undefined && 'object' in content)
      return wrapErrors('encode', () => this.#codec.encode(content.object));
    throw new EnqueueError(RetCode.ARG, `buffer must be a Uint8Array or a string, not ${typeof buffer}`);
  }
}

/** Runs an application's codec or compressor and wraps any exception in an EnqueueError. */
function wrapErrors(action: string, work: () => Uint8Array): Uint8Array {
  try {
    return work();
  } catch (cause) {
    const reason = errorMessage(cause);
    throw new EnqueueError(RetCode.ARG, `cannot ${action} the content of an item: ${reason}`, { cause });
  }
}

/**
 * Compression of item payloads. An item's `buffer_type` identifies its compressor; 0 means uncompressed. Types below
 * 1000 are left to applications, as in the C++ original. The built-in compressors start at 1001.
 */
import * as zlib from 'node:zlib';
import { PhxError } from '../errors.js';

/** A compression algorithm for item payloads. Both functions may throw. */
export interface Compressor {
  /** Identifies the algorithm in each item. 0 is reserved for uncompressed payloads. */
  readonly buffer_type: number;
  readonly compress: (buffer: Uint8Array) => Uint8Array;
  readonly decompress: (buffer: Uint8Array) => Uint8Array;
  /**
   * The largest payload that `decompress` returns, in bytes. A producer warns once of a larger one.
   * @default no limit
   */
  readonly decompressed_bytes_max?: number;
}

/** Options of the built-in compressors. */
export interface CompressorOptions {
  /**
   * The compression level: 1 to 9 for gzip, 1 to 22 for zstd.
   * @default the algorithm's default level
   */
  readonly level?: number;
  /**
   * The largest uncompressed payload, in bytes. Producers and consumers need the same value.
   * @default 64 MiB
   */
  readonly decompressed_bytes_max?: number;
}

const GZIP_TYPE = 1001;
const ZSTD_TYPE = 1002;
const DECOMPRESSED_BYTES_MAX = 64 * 1024 * 1024;
/** ZSTD_c_compressionLevel. */
const ZSTD_LEVEL_PARAMETER = 100;

type Transform = (buffer: Uint8Array, options: Readonly<Record<string, unknown>>) => Uint8Array;

/** The compressor that leaves payloads unchanged (`buffer_type` 0). */
export const identity: Compressor = { buffer_type: 0, compress: (buffer) => buffer, decompress: (buffer) => buffer };

/** Creates a gzip compressor (`buffer_type` 1001). */
export function gzip({ level, decompressed_bytes_max }: CompressorOptions = {}): Compressor {
  const maxOutputLength = decompressed_bytes_max ?? DECOMPRESSED_BYTES_MAX;
  return {
    buffer_type: GZIP_TYPE,
    decompressed_bytes_max: maxOutputLength,
    compress: (buffer) => zlib.gzipSync(buffer, level === undefined ? {} : { level }),
    decompress: (buffer) => zlib.gunzipSync(buffer, { maxOutputLength }),
  };
}

/**
 * Creates a zstd compressor (`buffer_type` 1002). Throws PhxError CONFIG on Node.js before 22.15, which has no zstd.
 */
export function zstd({ level, decompressed_bytes_max }: CompressorOptions = {}): Compressor {
  const [compress, decompress] = [zlibFunction('zstdCompressSync'), zlibFunction('zstdDecompressSync')];
  if (compress === null || decompress === null) {
    throw new PhxError('CONFIG', `Node.js ${process.versions.node} has no zstd; use Node.js 22.15 or newer`);
  }
  const maxOutputLength = decompressed_bytes_max ?? DECOMPRESSED_BYTES_MAX;
  const options = level === undefined ? {} : { params: { [ZSTD_LEVEL_PARAMETER]: level } };
  return {
    buffer_type: ZSTD_TYPE,
    decompressed_bytes_max: maxOutputLength,
    compress: (buffer) => compress(buffer, options),
    decompress: (buffer) => decompress(buffer, { maxOutputLength }),
  };
}

/** Whether this version of Node.js supports `zstd`. */
export function hasZstd(): boolean {
  return zlibFunction('zstdCompressSync') !== null;
}

/**
 * A consumer's compressors by `buffer_type`: the built-in ones, plus the application's, which may override them. The
 * constructor throws PhxError CONFIG if one of the application's types is 0 or a duplicate.
 */
export class Decompression {
  readonly #by_type = new Map<number, Compressor>();

  constructor(custom: readonly Compressor[] = []) {
    for (const each of [gzip(), ...(hasZstd() ? [zstd()] : [])]) this.#by_type.set(each.buffer_type, each);
    const types = new Set<number>();
    for (const each of custom) {
      if (each.buffer_type === 0 || types.has(each.buffer_type)) {
        throw new PhxError(
          'CONFIG',
          `each compressor needs a unique buffer_type other than 0; got ${each.buffer_type}`,
        );
      }
      types.add(each.buffer_type);
      this.#by_type.set(each.buffer_type, each);
    }
  }

  /**
   * Returns the compressor of a type, or undefined if the handler gets the payload unchanged. Throws PhxError CONFIG
   * for zstd if Node.js lacks it.
   */
  of(buffer_type: number): Compressor | undefined {
    if (buffer_type === ZSTD_TYPE && !hasZstd()) return zstd();
    return this.#by_type.get(buffer_type);
  }
}

function zlibFunction(name: string): Transform | null {
  const found = Object.entries(zlib).find(([key]) => key === name)?.[1];
  return isTransform(found) ? found : null;
}

function isTransform(found: unknown): found is Transform {
  return typeof found === 'function';
}

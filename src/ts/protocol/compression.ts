/**
 * How buffers of items are compressed. An item says by its `buffer_type` how it is; 0: not at all. Numbers below 1000 are those of
 * the applications, as in the C++ original, whose clients bring their own; the ready ones here have numbers from 1001 on.
 */
import * as zlib from 'node:zlib';
import { PhxError } from '../errors.js';

/** A way to compress. Both functions may throw. */
export interface Compressor {
  /** Not 0, except for one that leaves the bytes as they are. */
  readonly buffer_type: number;
  readonly compress: (buffer: Uint8Array) => Uint8Array;
  readonly decompress: (buffer: Uint8Array) => Uint8Array;
  /** The largest content that `decompress` returns, in bytes. A producer refuses larger ones. Default: no limit. */
  readonly decompressed_bytes_max?: number;
}

/** How far a ready compressor goes. */
export interface CompressorOptions {
  /** 1 to 9 of gzip, 1 to 22 of zstd. Default: that of the format. */
  readonly level?: number;
  /** The largest uncompressed content, in bytes. Producers and consumers need the same value. Default 64 MiB. */
  readonly decompressed_bytes_max?: number;
}

const GZIP_TYPE = 1001;
const ZSTD_TYPE = 1002;
const DECOMPRESSED_BYTES_MAX = 64 * 1024 * 1024;
/** ZSTD_c_compressionLevel. */
const ZSTD_LEVEL_PARAMETER = 100;

type Transform = (buffer: Uint8Array, options: Readonly<Record<string, unknown>>) => Uint8Array;

/** Leaves the bytes as they are. */
export const identity: Compressor = { buffer_type: 0, compress: (buffer) => buffer, decompress: (buffer) => buffer };

/** `buffer_type` 1001. */
export function gzip({ level, decompressed_bytes_max }: CompressorOptions = {}): Compressor {
  const maxOutputLength = decompressed_bytes_max ?? DECOMPRESSED_BYTES_MAX;
  return {
    buffer_type: GZIP_TYPE,
    decompressed_bytes_max: maxOutputLength,
    compress: (buffer) => zlib.gzipSync(buffer, level === undefined ? {} : { level }),
    decompress: (buffer) => zlib.gunzipSync(buffer, { maxOutputLength }),
  };
}

/** `buffer_type` 1002. Throws PhxError CONFIG where this Node.js has no zstd: that came with 22.15. */
export function zstd({ level, decompressed_bytes_max }: CompressorOptions = {}): Compressor {
  const [compress, decompress] = [zlibFunction('zstdCompressSync'), zlibFunction('zstdDecompressSync')];
  if (compress === null || decompress === null) {
    throw new PhxError('CONFIG', `Node.js ${process.versions.node} has no zstd; 22.15 and newer have`);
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

/** Whether `zstd` works here. */
export function hasZstd(): boolean {
  return zlibFunction('zstdCompressSync') !== null;
}

/** The ways in which items are decompressed: those that are ready, and others. Throws PhxError CONFIG for a type that comes twice. */
export class Decompression {
  readonly #by_type = new Map<number, Compressor>();

  constructor(others: readonly Compressor[] = []) {
    for (const each of [gzip(), ...(hasZstd() ? [zstd()] : [])]) this.#by_type.set(each.buffer_type, each);
    const types = new Set<number>();
    for (const each of others) {
      if (each.buffer_type === 0 || types.has(each.buffer_type)) {
        throw new PhxError('CONFIG', `buffer_type ${each.buffer_type} of a compressor is 0 or comes twice`);
      }
      types.add(each.buffer_type);
      this.#by_type.set(each.buffer_type, each);
    }
  }

  /** How items of this type are compressed; undefined: not, or in a way that only their handlers know. */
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

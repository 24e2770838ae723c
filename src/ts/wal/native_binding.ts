/**
 * Declares the interface of the Rust addon (crates/wal/src/node.rs) and loads it. The addon's errors carry their code
 * at the start of the message: `LOG_LOCKED: ...`.
 */

import { createRequire } from 'node:module';
import { errorMessage, PhxError } from '../errors.js';

/** The addon's form of `LogOptions`. */
interface NativeOptions {
  readonly folder: string;
  readonly identity: Uint8Array;
  readonly segmentBytes: number;
  readonly sync: boolean;
  readonly retiredMax: number;
}

interface NativeCorruptRecord {
  readonly segment: number;
  readonly offset: number;
  readonly group?: number;
  readonly instance?: number;
}

/** The addon's form of `RecoveryReport`. */
interface NativeRecovery {
  readonly segments: number;
  readonly records: number;
  readonly bytes: number;
  readonly tornBytes: number;
  readonly corrupt: readonly NativeCorruptRecord[];
  readonly damagedMarks: number;
  readonly elapsedMs: number;
}

/** The part of `LogStats` that the addon counts. */
interface NativeStats {
  readonly segments: number;
  readonly diskBytes: number;
  readonly liveBytes: number;
  readonly rewrittenBytes: number;
  readonly writtenBytes: number;
  readonly syncs: number;
  readonly indexBytes: number;
}

/** Entries packed into one buffer; `places` holds instance, start and length of each body. */
export interface NativeEntries {
  readonly bytes: Uint8Array;
  readonly places: Float64Array;
}

/** An open log in the addon. Only the methods that return a promise wait for the disk. */
export interface NativeLog {
  recovery(): NativeRecovery;
  /** The current value. Later changes are reported through the `NativeCommitted` callback. */
  lowOnSpace(): boolean;
  groups(): number[];
  /** The first and last instance, or an empty array. */
  bounds(group: number): number[];
  has(group: number, instance: number): boolean;
  state(group: number, slot: number): Uint8Array | null;
  /**
   * Copies one append into the write queue, or throws if it is refused. `AppendBuffer` builds the arguments; `keys`
   * holds four numbers per record.
   */
  append(keys: Float64Array, records: number, small: Uint8Array, parts: readonly Uint8Array[]): void;
  /** Like `append`, for several appends that the caller has already validated and accepted. */
  appendAccepted(keys: Float64Array, records: number, small: Uint8Array, parts: readonly Uint8Array[]): void;
  /** Keeps the process alive until `rest` is called. */
  hold(): void;
  rest(): void;
  /**
   * Returns the bytes synchronously if the range is short and cached. `places` then receives the number of entries,
   * followed by the instance, start and length of each. Otherwise returns a promise.
   */
  readRange(
    group: number,
    from: number,
    through: number,
    bytesMax: number,
    places: Float64Array,
  ): Uint8Array | Promise<NativeEntries>;
  /** Like `readRange`, for a part of one entry's body. */
  readPart(
    group: number,
    instance: number,
    offset: number,
    bytes: number,
    places: Float64Array,
  ): Uint8Array | Promise<NativeEntries>;
  tailBytes(): number;
  truncate(group: number, before: number): void;
  /** Requests a notification when the log is idle. It arrives through `NativeCommitted`, in order with the commits. */
  settle(): void;
  stats(): NativeStats;
  /** Writes the pending appends and the marks file, and unlocks the folder. */
  close(): Promise<void>;
}

/**
 * Called by the addon after each commit, with the number of completed appends, the number of answered `settle` calls,
 * and `lowOnSpace` if it changed. A `failure` fails all remaining appends.
 */
export type NativeCommitted = (
  appends: number,
  settled: number,
  lowOnSpace?: boolean | null,
  failure?: string | null,
) => void;

/** The exports of the addon. */
export interface NativeBinding {
  /** Must equal this file's BINDING_VERSION. The addon in native/ may have been built from other sources. */
  readonly BINDING_VERSION: number;
  openLog(options: NativeOptions, committed: NativeCommitted): Promise<NativeLog>;
  /**
   * Scans an Add request (crates/wal/src/node_add.rs). Returns the offset at which the envelope is malformed, or -1.
   * `result` receives: topic, store, queue, number of items, their total bytes, number of items of another topic,
   * offset of a malformed item or -1, and the two 32-bit halves of the bit mask of the consumer groups that every item
   * is addressed to.
   */
  scanAddRequestBody(body: Uint8Array, ownTopicId: number, result: Int32Array): number;
  /** zlib's CRC-32, continuing from the checksum `before`. */
  crc32(bytes: Uint8Array, before: number): number;
  /**
   * Returns free heap pages to the OS. It runs on another thread for about 0.1 ms per MiB, and blocks allocations
   * meanwhile.
   */
  giveMemoryBack(): Promise<void>;
  /** Starts an incremental, concurrent garbage collection of the whole V8 heap. */
  beginCollection(): void;
}

/** Increment it here and in crates/wal/src/node.rs whenever the interface changes. */
const BINDING_VERSION = 9;

type Loaded = { readonly binding: NativeBinding } | { readonly reason: string };

let loaded: Loaded | null = null;

/** Loads the addon on the first call. Returns it, or the reason why it is unavailable. */
export function loadNative(): Loaded {
  loaded ??= load();
  return loaded;
}

/**
 * Returns the addon only if it is already loaded. It is for callers that gain too little from the addon to justify
 * loading it.
 */
export function nativeInUse(): NativeBinding | null {
  return loaded !== null && 'binding' in loaded ? loaded.binding : null;
}

function load(): Loaded {
  let addon: unknown;
  try {
    addon = createRequire(import.meta.url)('#native');
  } catch (error) {
    return { reason: describeLoadError(error) };
  }
  if (isBinding(addon)) return { binding: addon };
  return { reason: 'the native addon was built for another version; rebuild it with npm run build' };
}

function isBinding(addon: unknown): addon is NativeBinding {
  if (typeof addon !== 'object' || addon === null) return false;
  if (!('BINDING_VERSION' in addon) || addon.BINDING_VERSION !== BINDING_VERSION) return false;
  return ['openLog', 'scanAddRequestBody', 'crc32', 'giveMemoryBack', 'beginCollection'].every((name) => name in addon);
}

function describeLoadError(error: unknown): string {
  const missing = error instanceof Error && 'code' in error && error.code === 'MODULE_NOT_FOUND';
  if (missing) return 'the native addon is not built (install Rust 1.88 or newer and run npm run build)';
  return `the native addon cannot be loaded: ${errorMessage(error).split('\n')[0] ?? ''}`;
}

const CODED_MESSAGE = /^(LOG_[A-Z]+|SIZE_TOO_LARGE|PROPOSE_FAST_REJECT): (.*)$/s;

/** Converts an error of the addon into a PhxError. An error without a known code is a bug and is returned unchanged. */
export function fromNativeError(error: unknown): unknown {
  const match = error instanceof Error ? CODED_MESSAGE.exec(error.message) : null;
  const message = match?.[2] ?? '';
  switch (match?.[1]) {
    case 'LOG_LOCKED':
    case 'LOG_IDENTITY':
    case 'LOG_CORRUPT':
    case 'LOG_FORMAT':
    case 'LOG_POISONED':
    case 'LOG_IO':
    case 'LOG_CLOSED':
    case 'SIZE_TOO_LARGE':
      return new PhxError(match[1], message, { cause: error });
    case 'PROPOSE_FAST_REJECT':
    case 'LOG_FULL':
      return new PhxError(match[1], message, { retryable: true, cause: error });
    default:
      return error;
  }
}

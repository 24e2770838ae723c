import { crc32 } from 'node:zlib';
import { PhxError } from '../errors.js';
import {
  type BackupGroup,
  CHECKSUM_BYTES,
  continueChecksum,
  FRAME_HEAD_BYTES,
  FrameKind,
  MAGIC,
  type Manifest,
  PAYLOAD_BYTES_MAX,
  ValueSequence,
  VERSION,
} from './format.js';

/** How far a backup has been read. */
export interface Progress {
  readonly bytes: number;
  /** The fraction of the Paxos instances, from 0 to 1. The size of the file is not known before its end. */
  readonly fraction: number;
}

/**
 * Reads a backup from its start to its end, one frame at a time. Call `manifest`, then `state` and `values` for each
 * group, then `end`. They reject with LOG_CORRUPT for a damaged or incomplete backup, with LOG_FORMAT for a newer one,
 * and with RPC_RESULT if the server has reported a failure in the stream.
 */
export class BackupReader {
  readonly #chunks: AsyncIterator<Uint8Array>;
  readonly #onProgress: ((progress: Progress) => void) | undefined;
  readonly #instances = { read: 0, total: 0 };
  #rest: Uint8Array = new Uint8Array(0);
  #checksum = 0;
  #bytes = 0;

  constructor(chunks: AsyncIterable<Uint8Array>, onProgress?: (progress: Progress) => void) {
    this.#chunks = chunks[Symbol.asyncIterator]();
    this.#onProgress = onProgress;
  }

  /** The number of bytes read so far. */
  get bytes(): number {
    return this.#bytes;
  }

  async manifest(): Promise<Manifest> {
    const header = await this.#read(MAGIC.length + 4);
    if (!MAGIC.equals(header.subarray(0, MAGIC.length))) throw new PhxError('LOG_CORRUPT', 'this is not a backup');
    const version = header.readUInt32LE(MAGIC.length);
    if (version !== VERSION) {
      throw new PhxError('LOG_FORMAT', `the backup has the unknown version ${version}: did a newer release write it?`);
    }
    this.#checksum = crc32(header);
    const manifest = parseManifest(await this.#frame(FrameKind.MANIFEST));
    if (manifest === null) throw this.#damaged('its manifest is invalid');
    for (const { first_needed, second_cut } of manifest.groups) {
      this.#instances.total += second_cut.instance + 1 - first_needed;
    }
    return manifest;
  }

  /** Yields the bytes of a group's snapshot and of its retention record. */
  async *state({ state_bytes, retention_bytes }: BackupGroup): AsyncGenerator<Uint8Array> {
    for (let left = state_bytes + retention_bytes; left > 0; ) {
      const payload = await this.#frame(FrameKind.STATE);
      left -= payload.length;
      if (left < 0) throw this.#damaged('a snapshot is longer than the manifest says');
      yield payload;
    }
  }

  /** Yields a group's Paxos values, frame by frame. */
  async *values(group: BackupGroup): AsyncGenerator<Uint8Array[]> {
    for (const sequence = new ValueSequence(group); !sequence.is_complete; ) {
      const values = sequence.take(await this.#frame(FrameKind.VALUES));
      this.#instances.read += values.length;
      yield values;
    }
  }

  /** Checks a group without keeping anything of it. */
  async skip(group: BackupGroup): Promise<void> {
    for await (const _ of this.state(group));
    for await (const _ of this.values(group));
  }

  async end(): Promise<void> {
    await this.#frame(FrameKind.END);
    if (await this.#fill()) throw this.#damaged('more bytes follow its end');
  }

  /** Stops reading, and closes the stream. */
  async close(): Promise<void> {
    await this.#chunks.return?.();
  }

  async #frame(kind: number): Promise<Buffer> {
    const head = await this.#read(FRAME_HEAD_BYTES);
    const length = head.readUInt32LE(1);
    if (length > PAYLOAD_BYTES_MAX) throw this.#damaged('a frame has an impossible length');
    const payload = await this.#read(length);
    this.#checksum = continueChecksum(head, payload, this.#checksum);
    if ((await this.#read(CHECKSUM_BYTES)).readUInt32LE() !== this.#checksum) throw this.#damaged('a checksum differs');
    if (head[0] === FrameKind.FAILED) {
      throw new PhxError('RPC_RESULT', `the backup was not finished: ${payload}`, { retryable: true });
    }
    if (head[0] !== kind) throw this.#damaged('a frame is out of place');
    const { read, total } = this.#instances;
    this.#onProgress?.({ bytes: this.#bytes, fraction: read / Math.max(1, total) });
    return payload;
  }

  async #read(length: number): Promise<Buffer> {
    const bytes = Buffer.allocUnsafe(length);
    for (let at = 0; at < length; ) {
      if (!(await this.#fill())) {
        throw new PhxError('LOG_CORRUPT', `the backup is incomplete: it ends after ${this.#bytes} bytes`);
      }
      const part = this.#rest.subarray(0, length - at);
      bytes.set(part, at);
      at += part.length;
      this.#bytes += part.length;
      this.#rest = this.#rest.subarray(part.length);
    }
    return bytes;
  }

  /** Resolves to false at the end of the stream. */
  async #fill(): Promise<boolean> {
    while (this.#rest.length === 0) {
      const next = await this.#chunks.next();
      if (next.done) return false;
      this.#rest = next.value;
    }
    return true;
  }

  #damaged(problem: string): PhxError {
    return new PhxError('LOG_CORRUPT', `the backup is damaged before byte ${this.#bytes}: ${problem}`);
  }
}

/** A backup that has been checked from its start to its end. */
export interface VerifiedBackup {
  readonly manifest: Manifest;
  readonly bytes: number;
}

/** Reads a whole backup. Rejects like the methods of {@link BackupReader}. */
export async function verifyBackup(
  chunks: AsyncIterable<Uint8Array>,
  onProgress?: (progress: Progress) => void,
): Promise<VerifiedBackup> {
  const reader = new BackupReader(chunks, onProgress);
  try {
    const manifest = await reader.manifest();
    for (const group of manifest.groups) await reader.skip(group);
    await reader.end();
    return { manifest, bytes: reader.bytes };
  } finally {
    await reader.close();
  }
}

function parseManifest(json: Buffer): Manifest | null {
  try {
    const manifest: Manifest = JSON.parse(json.toString());
    return typeof manifest.began_at === 'string' && manifest.groups.every(isGroup) ? manifest : null;
  } catch {
    return null;
  }
}

function isGroup(entry: BackupGroup): boolean {
  const { service, id, cluster, group, first_needed, first_cut, second_cut, state_bytes, retention_bytes } = entry;
  const counts = [id, group, first_needed - 1, first_cut.instance, second_cut.instance, state_bytes, retention_bytes];
  const is_ordered = first_needed <= first_cut.instance + 1 && first_cut.instance <= second_cut.instance;
  const has_counts = counts.every((count) => Number.isSafeInteger(count) && count >= 0);
  return ['store', 'lock'].includes(service) && typeof cluster === 'string' && has_counts && is_ordered;
}

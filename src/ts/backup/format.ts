/**
 * The format of a backup file (docs/internals/on-disk-format.md). Integers are little-endian.
 *
 *   file   "PHXQBAK\n" | version u32 | MANIFEST | for each Paxos group: STATE frames, VALUES frames | END
 *   frame  kind u8 | length u32 | payload | CRC-32 of the file up to here, without the earlier checksums, u32
 */
import { crc32 } from 'node:zlib';
import { PhxError } from '../errors.js';
import { type CapturedGroup, type Cut, decodeValues } from '../protocol/backup.js';

export const MAGIC = Buffer.from('PHXQBAK\n', 'latin1');
export const VERSION = 1;
export const FRAME_HEAD_BYTES = 5;
export const CHECKSUM_BYTES = 4;
/** The largest payload. A Paxos value is smaller, because it fits into a segment of the log. */
export const PAYLOAD_BYTES_MAX = 64 * 1024 * 1024;

/** A FAILED frame ends a stream that the server could not complete, and holds the reason. */
export const FrameKind = { MANIFEST: 1, STATE: 2, VALUES: 3, END: 4, FAILED: 5 } as const;

/** One Paxos group in a backup. The file has its state as of `first_cut`, and its values up to `second_cut`. */
export interface BackupGroup extends CapturedGroup {
  readonly service: 'store' | 'lock';
  /** The `store_id` or `lock_id`. */
  readonly id: number;
  /** The name of the replica set, as in its identity.json. */
  readonly cluster: string;
  readonly group: number;
  readonly second_cut: Cut;
}

/** The table of contents. */
export interface Manifest {
  /** When the backup began, as an RFC 3339 time. */
  readonly began_at: string;
  readonly topic_id: number;
  /** In the order of the file. Group 0 of each store comes first, because one of them holds the catalog. */
  readonly groups: readonly BackupGroup[];
}

/** Encodes one file. */
export class FrameWriter {
  #checksum = 0;

  /** The bytes before the first frame. */
  header(): Uint8Array {
    const header = Buffer.concat([MAGIC, u32(VERSION)]);
    this.#checksum = crc32(header);
    return header;
  }

  /** Returns the parts of the next frame. */
  frame(kind: number, payload: Uint8Array): Uint8Array[] {
    const head = Buffer.concat([Uint8Array.of(kind), u32(payload.length)]);
    this.#checksum = continueChecksum(head, payload, this.#checksum);
    return [head, payload, u32(this.#checksum)];
  }
}

/** Returns the checksum that follows a frame. */
export function continueChecksum(head: Uint8Array, payload: Uint8Array, before: number): number {
  const checksum = crc32(head, before);
  // zlib restarts at 0 when it gets an empty buffer without memory.
  return payload.length === 0 ? checksum : crc32(payload, checksum);
}

/** Follows the values of one Paxos group, and checks that they are the ones that its master has applied. */
export class ValueSequence {
  /** The instance of the next value. */
  next: number;
  readonly #group: BackupGroup;
  #chain: number;

  constructor(group: BackupGroup) {
    this.#group = group;
    this.next = group.first_needed;
    this.#chain = group.first_cut.chain;
  }

  get is_complete(): boolean {
    return this.next > this.#group.second_cut.instance;
  }

  /** Returns the values in the payload of a VALUES frame. Throws PhxError LOG_CORRUPT. */
  take(payload: Uint8Array): Uint8Array[] {
    const { service, id, group, first_cut, second_cut } = this.#group;
    const values = decodeValues(payload);
    for (const value of values) {
      if (this.next > first_cut.instance) this.#chain = crc32(value, this.#chain);
      this.next += 1;
    }
    if (this.is_complete && (this.next !== second_cut.instance + 1 || this.#chain !== second_cut.chain)) {
      throw new PhxError('LOG_CORRUPT', `the log of ${service} ${id}, Paxos group ${group}, differs from its master's`);
    }
    return values;
  }
}

function u32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
}

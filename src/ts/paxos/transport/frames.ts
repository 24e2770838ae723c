/**
 * Frames on a replica connection: u32 length, u32 CRC-32 of the payload, payload (little-endian). A receiver copies
 * each chunk to its place in the payload, so that a large frame is copied once.
 */
import { assert, PhxError } from '../../errors.js';
import { crc32 } from '../../wal/format/checksum.js';

/** Length and checksum. */
export const FRAME_HEAD_BYTES = 8;

/** Largest payload that is accepted; above any value with its head. */
export const FRAME_BYTES_MAX = 128 * 1024 * 1024;

/** The head for a payload given as parts. */
export function frameHead(parts: readonly Uint8Array[]): Uint8Array {
  let length = 0;
  let checksum = 0;
  for (const part of parts) {
    length += part.length;
    checksum = crc32(part, checksum);
  }
  const head = new Uint8Array(FRAME_HEAD_BYTES);
  const view = new DataView(head.buffer);
  view.setUint32(0, length, true);
  view.setUint32(4, checksum, true);
  return head;
}

/** Head and payload in one buffer of `bytes`: for many small parts, whose checksum is then computed at once. */
export function wholeFrame(parts: readonly Uint8Array[], bytes: number): Buffer {
  const frame = Buffer.allocUnsafe(bytes);
  let at = FRAME_HEAD_BYTES;
  for (const part of parts) {
    frame.set(part, at);
    at += part.length;
  }
  assert(at === bytes, 'the parts fill their frame');
  frame.writeUInt32LE(bytes - FRAME_HEAD_BYTES, 0);
  frame.writeUInt32LE(crc32(frame.subarray(FRAME_HEAD_BYTES)), 4);
  return frame;
}

/** Turns chunks into payloads. Copies what it needs of a chunk, whose memory may be used again afterwards. */
export class FrameReader {
  readonly #bytes_max: number;
  readonly #head = Buffer.alloc(FRAME_HEAD_BYTES);
  /** What comes now: the head of a frame, or its payload. */
  #part: Buffer = this.#head;
  /** How much of that is there. */
  #length = 0;

  constructor(bytes_max = FRAME_BYTES_MAX) {
    this.#bytes_max = bytes_max;
  }

  /** Payloads completed by `chunk`. Throws PROTOBUF_PARSE on a wrong length or checksum: the connection is of no more use. */
  *push(chunk: Uint8Array): Generator<Buffer> {
    let at = 0;
    for (;;) {
      const part = this.#part;
      const end = Math.min(chunk.length, at + part.length - this.#length);
      part.set(chunk.subarray(at, end), this.#length);
      this.#length += end - at;
      at = end;
      if (this.#length < part.length) return;
      this.#length = 0;
      if (part === this.#head) {
        this.#part = this.#roomForPayload();
      } else {
        this.#part = this.#head;
        if (crc32(part) !== this.#head.readUInt32LE(4)) {
          throw new PhxError('PROTOBUF_PARSE', 'frame checksum does not match');
        }
        yield part;
      }
    }
  }

  #roomForPayload(): Buffer {
    const length = this.#head.readUInt32LE(0);
    if (length > this.#bytes_max) throw new PhxError('PROTOBUF_PARSE', `frame of ${length} bytes exceeds the limit`);
    // Small ones share memory; of a large one, what is not written to takes none.
    return Buffer.allocUnsafe(length);
  }
}

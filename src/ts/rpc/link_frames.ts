/**
 * A link is one connection that carries many calls at once, so that a call needs no HTTP and a long
 * poll needs no connection of its own. The client posts to the method `Link`, the server answers with status 101, and
 * both then send frames (docs/from-files/wire-protocol.md). Integers are little-endian.
 *
 *   body_bytes u32 | call_id u32 | code i32 | body
 */
import { METHOD_ENTRIES } from '../protocol/queues/methods.js';
import { ByteCollector } from './byte_collector.js';

/** The method whose call turns its connection into a link. */
export const LINK_METHOD = 'Link';
/** The server's whole reply to that call. */
export const LINK_ACCEPTED =
  'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: phxqueue-link\r\n\r\n';
/** The methods of the store that a link carries, by the code of their calls. */
export const LINK_METHODS: ReadonlyMap<number, string> = new Map(
  [...METHOD_ENTRIES].flatMap(([name, { link_code }]) => (link_code === undefined ? [] : [[link_code, name]])),
);
/** The code of a heartbeat, whose call id is 0. The server answers it with the same frame. */
export const HEARTBEAT = 0;
/** The code with which a client says that it no longer waits for a call. */
export const HANG_UP = -1;
/** A larger request uses HTTP, so that it delays no other call. */
export const LINK_REQUEST_BYTES_MAX = 256 * 1024;

const HEADER_BYTES = 12;

/** Encodes the bytes that precede a body. In a reply, `code` is the return code. */
export function frameHeader(body_bytes: number, call_id: number, code: number): Buffer {
  const header = Buffer.allocUnsafe(HEADER_BYTES);
  header.writeUInt32LE(body_bytes, 0);
  header.writeUInt32LE(call_id, 4);
  header.writeInt32LE(code, 8);
  return header;
}

/** An incremental parser of frames. The input may be split at any byte. */
export class FrameReader {
  readonly #body_bytes_max: number;
  readonly #onFrame: (call_id: number, code: number, body: Uint8Array) => void;
  readonly #header = Buffer.alloc(HEADER_BYTES);
  #header_length = 0;
  #body = new ByteCollector();

  constructor(body_bytes_max: number, onFrame: (call_id: number, code: number, body: Uint8Array) => void) {
    this.#body_bytes_max = body_bytes_max;
    this.#onFrame = onFrame;
  }

  /** Parses more input, and copies what it keeps. Returns false at a body that is too large, and ever after. */
  read(piece: Buffer): boolean {
    const header = this.#header;
    for (let at = 0; at < piece.length; ) {
      while (this.#header_length < HEADER_BYTES && at < piece.length) header[this.#header_length++] = piece[at++] ?? 0;
      if (this.#header_length < HEADER_BYTES) break;
      const body_bytes = header.readUInt32LE(0);
      if (body_bytes > this.#body_bytes_max) return false;
      const end = Math.min(piece.length, at + body_bytes - this.#body.length);
      this.#body.add(piece.subarray(at, end), body_bytes);
      at = end;
      if (this.#body.length < body_bytes) break;
      const body = this.#body.take();
      this.#body = new ByteCollector();
      this.#header_length = 0;
      this.#onFrame(header.readUInt32LE(4), header.readInt32LE(8), body);
    }
    return true;
  }
}

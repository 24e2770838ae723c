/** Reads HTTP/1 requests out of bytes, in whatever pieces they come. Knows of no socket. */
import { HEADER_BYTES_MAX } from '../../limits.js';
import { parseFields, parseHead, type RequestHead, UnreadableRequest } from './request_head.js';

/** Hears of requests as they come: the head, the body in pieces, the end. */
export interface RequestListener {
  onHead(head: RequestHead): void;
  /** The piece is part of what was read, and there until this returns. */
  onBody(piece: Uint8Array): void;
  onEnd(): void;
}

const CR = 0x0d;
const LF = 0x0a;
const LETTER_FIRST = 0x41;
const LETTER_LAST = 0x5a;
const NOTHING = Buffer.alloc(0);
/** Size of a chunk and its extensions, which mean nothing here. */
const CHUNK_LINE =
  /^([0-9A-Fa-f]{1,8})(?:;[!#$%&'*+.^_`|~0-9A-Za-z-]+(?:=(?:[!#$%&'*+.^_`|~0-9A-Za-z-]+|"[\w .,-]*"))?)*$/;
/** Fields that would say something else about a body that is already there. */
const FRAMING = ['content-length', 'transfer-encoding'];

/** What comes next. After `ignored` nothing does: the client said that it sends no further request. */
type Expected = 'head' | 'body' | 'chunk_line' | 'chunk_end' | 'trailer' | 'ignored';

export class HttpReader {
  readonly #listener: RequestListener;
  #expected: Expected = 'head';
  #bytes: Buffer = NOTHING;
  /** Where in `#bytes` it stands. */
  #at = 0;
  /** Of the body, or of its current chunk. */
  #bytes_left = 0;
  #trailer: string[] = [];
  #trailer_bytes = 0;
  /** Requests of one client resemble each other: the same bytes are not taken apart again. With the empty line at the end. */
  #head_bytes: Uint8Array = NOTHING;
  #head: RequestHead | null = null;

  constructor(listener: RequestListener) {
    this.#listener = listener;
  }

  /** Whether a request has begun and is not complete. */
  get is_amid(): boolean {
    return this.#bytes.length > 0 || (this.#expected !== 'head' && this.#expected !== 'ignored');
  }

  /** Takes what came next, and copies what it needs later. Throws UnreadableRequest, after which it can read nothing more. */
  read(piece: Buffer): void {
    this.#bytes = this.#bytes.length === 0 ? piece : Buffer.concat([this.#bytes, piece]);
    this.#at = 0;
    while (this.#step());
    this.#bytes = this.#at === this.#bytes.length ? NOTHING : Buffer.from(this.#bytes.subarray(this.#at));
  }

  /** Reads one part; false if that takes more bytes. */
  #step(): boolean {
    switch (this.#expected) {
      case 'head':
        return this.#readHead();
      case 'body':
        return this.#readBody();
      case 'chunk_line':
        return this.#readChunkLine();
      case 'chunk_end':
        return this.#readChunkEnd();
      case 'trailer':
        return this.#readTrailer();
      case 'ignored':
        this.#at = this.#bytes.length;
        return false;
    }
  }

  #readHead(): boolean {
    const bytes = this.#bytes;
    // Some clients end a body with an empty line that does not belong to it.
    while (bytes[this.#at] === CR && bytes[this.#at + 1] === LF) this.#at += 2;
    const head = this.#sameHead() ?? this.#nextHead();
    if (head === null) return false;
    this.#at += this.#head_bytes.length;
    this.#listener.onHead(head);
    this.#bytes_left = head.body_bytes ?? 0;
    if (head.body_bytes === null) this.#expected = 'chunk_line';
    else if (head.body_bytes > 0) this.#expected = 'body';
    else this.#end();
    return true;
  }

  /** The head of the request before, if this one has the same bytes. */
  #sameHead(): RequestHead | null {
    const { length } = this.#head_bytes;
    const end = this.#at + length;
    if (length === 0 || end > this.#bytes.length) return null;
    return this.#bytes.compare(this.#head_bytes, 0, length, this.#at, end) === 0 ? this.#head : null;
  }

  /** Null if it is not there as a whole. */
  #nextHead(): RequestHead | null {
    const bytes = this.#bytes;
    const end = bytes.indexOf('\r\n\r\n', this.#at);
    const next = end < 0 ? bytes.length : end + 4;
    if (next - this.#at > HEADER_BYTES_MAX) throw new UnreadableRequest(431, 'the headers are too large');
    if (end < 0) {
      this.#checkFirstByte();
      return null;
    }
    this.#head = parseHead(bytes.toString('latin1', this.#at, end));
    this.#head_bytes = new Uint8Array(bytes.subarray(this.#at, next));
    return this.#head;
  }

  /** Who speaks another protocol, such as TLS, may wait for an answer before it sends an empty line. */
  #checkFirstByte(): void {
    const first = this.#bytes[this.#at];
    if (first === undefined || (first >= LETTER_FIRST && first <= LETTER_LAST)) return;
    const may_be_empty_line = first === CR && this.#at + 1 === this.#bytes.length;
    if (!may_be_empty_line) throw new UnreadableRequest(400, 'no request of HTTP/1');
  }

  #readBody(): boolean {
    const end = Math.min(this.#bytes.length, this.#at + this.#bytes_left);
    if (end === this.#at) return false;
    const piece = this.#bytes.subarray(this.#at, end);
    this.#at = end;
    this.#bytes_left -= piece.length;
    this.#listener.onBody(piece);
    if (this.#bytes_left > 0) return false;
    if (this.#head?.body_bytes === null) this.#expected = 'chunk_end';
    else this.#end();
    return true;
  }

  #readChunkLine(): boolean {
    const line = this.#line();
    if (line === null) return false;
    const size = CHUNK_LINE.exec(line)?.[1];
    if (size === undefined) throw new UnreadableRequest(400, 'a chunk without a size');
    this.#bytes_left = Number.parseInt(size, 16);
    this.#expected = this.#bytes_left === 0 ? 'trailer' : 'body';
    return true;
  }

  #readChunkEnd(): boolean {
    const end = this.#bytes.toString('latin1', this.#at, this.#at + 2);
    if (!'\r\n'.startsWith(end)) throw new UnreadableRequest(400, 'a chunk that is longer than it says');
    if (end.length < 2) return false;
    this.#at += 2;
    this.#expected = 'chunk_line';
    return true;
  }

  /** Fields behind a body in chunks; they have to be in order, and mean nothing here. */
  #readTrailer(): boolean {
    const line = this.#line();
    if (line === null) return false;
    if (line !== '') {
      this.#trailer.push(line);
      this.#trailer_bytes += line.length;
      if (this.#trailer_bytes > HEADER_BYTES_MAX) throw new UnreadableRequest(431, 'the trailer is too large');
      return true;
    }
    const fields = parseFields(this.#trailer);
    if (FRAMING.some((name) => fields.has(name))) throw new UnreadableRequest(400, 'a length behind the body');
    this.#trailer = [];
    this.#trailer_bytes = 0;
    this.#end();
    return true;
  }

  #end(): void {
    this.#expected = this.#head?.keeps_connection === true ? 'head' : 'ignored';
    this.#listener.onEnd();
  }

  /** The next line, null if it is not complete. */
  #line(): string | null {
    const end = this.#bytes.indexOf('\r\n', this.#at);
    const next = end < 0 ? this.#bytes.length : end + 2;
    if (next - this.#at > HEADER_BYTES_MAX) throw new UnreadableRequest(431, 'a line is too long');
    if (end < 0) return null;
    const line = this.#bytes.toString('latin1', this.#at, end);
    this.#at = next;
    return line;
  }
}

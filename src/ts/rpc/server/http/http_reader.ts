/** The HTTP/1 parser and reply writer of the RPC server. Nothing in this folder touches a socket. */
import { HEADER_BYTES_MAX } from '../../limits.js';
import { parseFields, parseHead, type RequestHead, UnreadableRequest } from './request_head.js';

/** Receives each request as it is parsed: the head, then the pieces of the body, then the end. */
export interface RequestListener {
  onHead(head: RequestHead): void;
  /** `piece` is a view of the input, and is valid only until this method returns. */
  onBody(piece: Uint8Array): void;
  onEnd(): void;
}

const CR = 0x0d;
const LF = 0x0a;
const UPPER_A = 0x41;
const UPPER_Z = 0x5a;
const NO_BYTES = Buffer.alloc(0);
/** The size line of a chunk. Its extensions are validated but ignored. */
const CHUNK_LINE =
  /^([0-9A-Fa-f]{1,8})(?:;[!#$%&'*+.^_`|~0-9A-Za-z-]+(?:=(?:[!#$%&'*+.^_`|~0-9A-Za-z-]+|"[\w .,-]*"))?)*$/;
/** A trailer must not contain these fields, because they would contradict the framing of the body before it. */
const FRAMING = ['content-length', 'transfer-encoding'];

/** The parser's state. `ignored` discards all input after a request that asked to close the connection. */
type Expected = 'head' | 'body' | 'chunk_line' | 'chunk_end' | 'trailer' | 'ignored';

/** An incremental parser of HTTP/1 requests. The input may be split at any byte. */
export class HttpReader {
  readonly #listener: RequestListener;
  #expected: Expected = 'head';
  #bytes: Buffer = NO_BYTES;
  /** The read offset in `#bytes`. */
  #at = 0;
  /** The bytes that remain of the body, or of its current chunk. */
  #bytes_left = 0;
  #trailer: string[] = [];
  #trailer_bytes = 0;
  /** The previous head, including its final empty line. A client often repeats a head, which then needs no parsing. */
  #head_bytes: Uint8Array = NO_BYTES;
  #head: RequestHead | null = null;

  constructor(listener: RequestListener) {
    this.#listener = listener;
  }

  /** Whether a request has begun and is not complete. */
  get has_partial_request(): boolean {
    return this.#bytes.length > 0 || (this.#expected !== 'head' && this.#expected !== 'ignored');
  }

  /** Parses more input, and copies any incomplete rest. After it throws UnreadableRequest, the reader is unusable. */
  read(piece: Buffer): void {
    this.#bytes = this.#bytes.length === 0 ? piece : Buffer.concat([this.#bytes, piece]);
    this.#at = 0;
    while (this.#step());
    this.#bytes = this.#at === this.#bytes.length ? NO_BYTES : Buffer.from(this.#bytes.subarray(this.#at));
  }

  /** Parses one element of a request. Returns false if it needs more input. */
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
    // Some clients send an extra empty line after a body.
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

  /** Returns the previous head if the next bytes repeat it, and null otherwise. */
  #sameHead(): RequestHead | null {
    const { length } = this.#head_bytes;
    const end = this.#at + length;
    if (length === 0 || end > this.#bytes.length) return null;
    return this.#bytes.compare(this.#head_bytes, 0, length, this.#at, end) === 0 ? this.#head : null;
  }

  /** Parses the next head. Returns null if it is incomplete. */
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

  /** Refuses other protocols, such as TLS, early: their clients may wait for a reply without ever ending the head. */
  #checkFirstByte(): void {
    const first = this.#bytes[this.#at];
    if (first === undefined || (first >= UPPER_A && first <= UPPER_Z)) return;
    const may_be_empty_line = first === CR && this.#at + 1 === this.#bytes.length;
    if (!may_be_empty_line) throw new UnreadableRequest(400, 'the input is not an HTTP/1 request');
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
    if (size === undefined) throw new UnreadableRequest(400, 'a chunk has an invalid size line');
    this.#bytes_left = Number.parseInt(size, 16);
    this.#expected = this.#bytes_left === 0 ? 'trailer' : 'body';
    return true;
  }

  #readChunkEnd(): boolean {
    const end = this.#bytes.toString('latin1', this.#at, this.#at + 2);
    if (!'\r\n'.startsWith(end)) throw new UnreadableRequest(400, 'a chunk is longer than its declared size');
    if (end.length < 2) return false;
    this.#at += 2;
    this.#expected = 'chunk_line';
    return true;
  }

  /** Reads the trailer of a chunked body. Its fields are validated but ignored. */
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
    if (FRAMING.some((name) => fields.has(name))) throw new UnreadableRequest(400, 'the trailer has a framing header');
    this.#trailer = [];
    this.#trailer_bytes = 0;
    this.#end();
    return true;
  }

  #end(): void {
    this.#expected = this.#head?.keep_alive === true ? 'head' : 'ignored';
    this.#listener.onEnd();
  }

  /** Returns the next line, or null if it is incomplete. */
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

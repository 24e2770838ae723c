/**
 * The head of an HTTP/1 request, taken apart. Strict: what two programs might read in two ways is refused, so that a proxy and a
 * server behind it never disagree on where a request ends. test/rpc/server/http/http_fuzz.test.ts names where this is stricter than Node.js.
 */
import { METHODS } from 'node:http';

/** What the head of a request says. */
export interface RequestHead {
  readonly method: string;
  readonly target: string;
  /** By name, in lower case; the values of a field that came several times are joined by commas. */
  readonly fields: ReadonlyMap<string, string>;
  /** Length of the body; null if it comes in chunks. */
  readonly body_bytes: number | null;
  /** Whether the client wants to send another request after this one. */
  readonly keeps_connection: boolean;
  /** Whether the client sends its body only once it is told to. */
  readonly awaits_continue: boolean;
}

/** Bytes that are no request. */
export class UnreadableRequest extends Error {
  readonly status: 400 | 431;

  constructor(status: 400 | 431, reason: string) {
    super(reason);
    this.status = status;
  }
}

const METHODS_KNOWN: ReadonlySet<string> = new Set(METHODS);
const REQUEST_LINE = /^([A-Z-]+) (\/[\x21-\x7e]*) HTTP\/1\.([01])$/;
/** No white space can belong to two of its parts, so that the time it takes grows no faster than the line. */
const FIELD = /^([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(?:([\x21-\x7e\x80-\xff]+(?:[ \t]+[\x21-\x7e\x80-\xff]+)*) *)?$/;
/** Numbers that a double holds exactly. */
const LENGTH = /^\d{1,15}$/;
const CLOSE = /(?:^|,)[ \t]*close[ \t]*(?:,|$)/i;
const KEEP_ALIVE = /(?:^|,)[ \t]*keep-alive[ \t]*(?:,|$)/i;

/** Reads a head, without the empty line at its end. Throws UnreadableRequest. */
export function parseHead(text: string): RequestHead {
  const [request_line = '', ...lines] = text.split('\r\n');
  const [, method = '', target = '', minor_version] = REQUEST_LINE.exec(request_line) ?? [];
  if (!METHODS_KNOWN.has(method)) throw new UnreadableRequest(400, 'no request line of HTTP/1');
  const fields = parseFields(lines);
  const connection = fields.get('connection') ?? '';
  const in_http_1_0 = minor_version === '0';
  return {
    method,
    // A string of its own: part of another one is slow to look up, which is done for each request.
    target: Buffer.from(target, 'latin1').toString('latin1'),
    fields,
    body_bytes: bodyBytes(fields, in_http_1_0),
    keeps_connection: in_http_1_0 ? KEEP_ALIVE.test(connection) : !CLOSE.test(connection),
    awaits_continue: !in_http_1_0 && fields.get('expect')?.toLowerCase() === '100-continue',
  };
}

/** Reads lines of names and values. Throws UnreadableRequest. */
export function parseFields(lines: readonly string[]): Map<string, string> {
  const fields = new Map<string, string>();
  for (const line of lines) {
    const [, written_name, value = ''] = FIELD.exec(line) ?? [];
    if (written_name === undefined) throw new UnreadableRequest(400, 'a header line that is none');
    const name = written_name.toLowerCase();
    const earlier = fields.get(name);
    fields.set(name, earlier === undefined ? value : `${earlier}, ${value}`);
  }
  return fields;
}

function bodyBytes(fields: ReadonlyMap<string, string>, in_http_1_0: boolean): number | null {
  const length = fields.get('content-length');
  const coding = fields.get('transfer-encoding');
  if (coding === undefined) {
    if (length === undefined) return 0;
    if (!LENGTH.test(length)) throw new UnreadableRequest(400, 'a Content-Length that is none');
    return Number(length);
  }
  if (length !== undefined) throw new UnreadableRequest(400, 'Content-Length beside Transfer-Encoding');
  if (in_http_1_0 || coding.toLowerCase() !== 'chunked') {
    throw new UnreadableRequest(400, 'a Transfer-Encoding that is not understood');
  }
  return null;
}

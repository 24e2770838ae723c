/**
 * Parses the head of an HTTP/1 request. Ambiguous input is refused to prevent request smuggling: a proxy and this
 * server must never disagree on where a request ends. test/rpc/server/http/http_fuzz.test.ts lists the cases in which
 * this parser is stricter than Node.js.
 */
import { node_http } from '../../../common/net/node_http.js';

/** The parsed request line and headers of a request. */
export interface RequestHead {
  readonly method: string;
  readonly target: string;
  /** The headers by lower-case name. The values of a repeated header are joined with commas. */
  readonly fields: ReadonlyMap<string, string>;
  /** The length of the body; null if it is chunked. */
  readonly body_bytes: number | null;
  /** Whether the client wants to send another request after this one. */
  readonly keep_alive: boolean;
  /** Whether the client waits for "100 Continue" before it sends the body. */
  readonly awaits_continue: boolean;
}

/** Thrown for input that is not a valid HTTP/1 request. `status` is the HTTP status of the refusal. */
export class UnreadableRequest extends Error {
  readonly status: 400 | 431;

  constructor(status: 400 | 431, reason: string) {
    super(reason);
    this.status = status;
  }
}

const METHODS_KNOWN: ReadonlySet<string> = new Set(node_http.METHODS);
const REQUEST_LINE = /^([A-Z-]+) (\/[\x21-\x7e]*) HTTP\/1\.([01])$/;
/** A header line. Each white space character can match only one part of the pattern, so matching takes linear time. */
const FIELD = /^([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(?:([\x21-\x7e\x80-\xff]+(?:[ \t]+[\x21-\x7e\x80-\xff]+)*) *)?$/;
/** At most 15 digits, which a double represents exactly. */
const LENGTH = /^\d{1,15}$/;
const CLOSE = /(?:^|,)[ \t]*close[ \t]*(?:,|$)/i;
const KEEP_ALIVE = /(?:^|,)[ \t]*keep-alive[ \t]*(?:,|$)/i;

/** Parses a head, given without its final empty line. Throws UnreadableRequest. */
export function parseHead(text: string): RequestHead {
  const [request_line = '', ...lines] = text.split('\r\n');
  const [, method = '', target = '', minor_version] = REQUEST_LINE.exec(request_line) ?? [];
  if (!METHODS_KNOWN.has(method)) throw new UnreadableRequest(400, 'the request line is invalid');
  const fields = parseFields(lines);
  const connection = fields.get('connection') ?? '';
  const in_http_1_0 = minor_version === '0';
  return {
    method,
    // Copied into a flat string, because a sliced string is slow as a Map key and every request looks the target up.
    target: Buffer.from(target, 'latin1').toString('latin1'),
    fields,
    body_bytes: bodyBytes(fields, in_http_1_0),
    keep_alive: in_http_1_0 ? KEEP_ALIVE.test(connection) : !CLOSE.test(connection),
    awaits_continue: !in_http_1_0 && fields.get('expect')?.toLowerCase() === '100-continue',
  };
}

/** Parses header lines. Throws UnreadableRequest. */
export function parseFields(lines: readonly string[]): Map<string, string> {
  const fields = new Map<string, string>();
  for (const line of lines) {
    const [, written_name, value = ''] = FIELD.exec(line) ?? [];
    if (written_name === undefined) throw new UnreadableRequest(400, 'a header line is invalid');
    const name = written_name.toLowerCase();
    const previous = fields.get(name);
    fields.set(name, previous === undefined ? value : `${previous}, ${value}`);
  }
  return fields;
}

function bodyBytes(fields: ReadonlyMap<string, string>, in_http_1_0: boolean): number | null {
  const length = fields.get('content-length');
  const coding = fields.get('transfer-encoding');
  if (coding === undefined) {
    if (length === undefined) return 0;
    if (!LENGTH.test(length)) throw new UnreadableRequest(400, 'the Content-Length is invalid');
    return Number(length);
  }
  if (length !== undefined)
    throw new UnreadableRequest(400, 'the request has both Content-Length and Transfer-Encoding');
  if (in_http_1_0 || coding.toLowerCase() !== 'chunked') {
    throw new UnreadableRequest(400, 'the Transfer-Encoding is not supported');
  }
  return null;
}

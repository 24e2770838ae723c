/** Parses the JSON body of a request. It refuses what would be slow to parse, and texts that UTF-8 cannot hold. */
import { isUtf8 } from 'node:buffer';
import type { IncomingHttpHeaders } from 'node:http';
import { errorMessage } from '../../errors.js';
import { ApiError, invalidField, memberPath } from './problem.js';

/** Maximum nesting of arrays and objects. */
const JSON_DEPTH_MAX = 16;
/** Maximum number of array elements and object members in a body. */
const JSON_VALUES_MAX = 100_000;
/** A value, such as a header, becomes several objects. They take as much memory as this many bytes of a text. */
const VALUE_BYTES = 64;
/** Beyond this length, a native search finds the end of a string faster than a loop. */
const SHORT_STRING_BYTES = 64;

/** Besides JSON, these are the types that `curl -d` and `fetch` send unless they are told otherwise. */
const JSON_TYPES = /^(?:application\/(?:(?:[\w.-]+\+)?json|x-www-form-urlencoded)|text\/plain)\s*(?:;|$)/i;
/** Valid UTF-8 can contain an unpaired surrogate only as an escape. */
const ESCAPED_SURROGATE = /\\u[dD][89a-fA-F]/;
const UNPAIRED_SURROGATE = /\p{Surrogate}/u;
const BYTE_ORDER_MARK = '\ufeff';
const QUOTE = '"'.charCodeAt(0);
const [BACKSLASH, COMMA, OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT] = Buffer.from('\\,[]{}');

/** Checks that a body is safe to parse. Returns its size, with an allowance for each value. Throws ApiError. */
export function measureJsonBody(bytes: Buffer, headers: IncomingHttpHeaders): number {
  if (bytes.length === 0) return 0;
  const type = headers['content-type'];
  if (type !== undefined && !JSON_TYPES.test(type)) {
    throw new ApiError('unsupported_media_type', 'the body must be JSON: set Content-Type to application/json');
  }
  if (!isUtf8(bytes)) throw new ApiError('invalid_json', 'the body is not valid UTF-8: send bytes in body_base64');
  return bytes.length + VALUE_BYTES * countValues(bytes);
}

/** Returns the value of a body that has passed `measureJsonBody`, or `{}` if the body is empty. Throws ApiError. */
export function parseJsonBody(bytes: Buffer): unknown {
  if (bytes.length === 0) return {};
  const decoded = bytes.toString();
  const text = decoded.startsWith(BYTE_ORDER_MARK) ? decoded.slice(1) : decoded;
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw new ApiError('invalid_json', `the body is not valid JSON: ${errorMessage(error)}`);
  }
  if (ESCAPED_SURROGATE.test(text)) checkUnicode(value, '');
  return value;
}

/** `JSON.parse` would need seconds and gigabytes for a large body of nothing but brackets. */
function countValues(bytes: Buffer): number {
  let [depth, values] = [0, 0];
  for (let at = 0; at < bytes.length; at += 1) {
    const code = bytes[at];
    if (code === QUOTE) at = endOfString(bytes, at);
    else if (code === OPEN_ARRAY || code === OPEN_OBJECT) depth += 1;
    else if (code === CLOSE_ARRAY || code === CLOSE_OBJECT) depth -= 1;
    else if (code === COMMA) values += 1;
    if (depth > JSON_DEPTH_MAX) {
      throw new ApiError('invalid_json', `the body must not be nested more than ${JSON_DEPTH_MAX} levels deep`);
    }
    if (values >= JSON_VALUES_MAX) {
      throw new ApiError('request_too_large', `the body may have at most ${JSON_VALUES_MAX} values: split the request`);
    }
  }
  return values;
}

/** The position of the quote that ends the string which begins at `start`. */
function endOfString(bytes: Buffer, start: number): number {
  let at = start + 1;
  for (const end = Math.min(bytes.length, at + SHORT_STRING_BYTES); at < end; at += bytes[at] === BACKSLASH ? 2 : 1) {
    if (bytes[at] === QUOTE) return at;
  }
  const quote = bytes.indexOf(QUOTE, at);
  if (quote !== -1 && bytes[quote - 1] !== BACKSLASH) return quote;
  // A text with one escaped quote usually has many, and a native search for each would cost more than this loop.
  while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1;
  return at;
}

function checkUnicode(value: unknown, path: string): void {
  // A nack must not fail because an error's text was cut in the middle of a character.
  if (typeof value === 'string' && path !== 'reason' && UNPAIRED_SURROGATE.test(value)) {
    throw invalidField(path || 'body', 'must be valid Unicode, but has an unpaired surrogate');
  }
  if (typeof value !== 'object' || value === null) return;
  for (const [name, member] of Object.entries(value)) {
    checkUnicode(name, path);
    checkUnicode(member, memberPath(path, name, Array.isArray(value)));
  }
}

/**
 * Reads and checks single values of a record that a client has encoded, for `CheckedRecord` and its generated part. Each
 * function throws QueueError for a forbidden value, or PhxError PROTOBUF_PARSE for malformed bytes.
 */
import { isUtf8 } from 'node:buffer';
import { recentText } from '../../common/encoding/recent_texts.js';
import type { WireReader } from '../../common/encoding/wire_reader.js';
import { checkText } from '../../common/queue_api/message_check.js';
import { QueueError } from './errors.js';
import { QUEUE_ERRORS } from './limits.js';

/** Reads a tag, which must exceed the previous one: a record is stored as it is, so no value may hide an earlier one. */
export function nextTag(reader: WireReader, previous: number): number {
  const tag = reader.tag();
  if (tag > previous) return tag;
  throw new QueueError('invalid_argument', 'the fields of a record must come once each, in ascending order');
}

/** Skips the content of a field of bytes, and returns its size. */
export function skipContent(reader: WireReader): number {
  const end = reader.contentEnd();
  const length = end - reader.pos;
  reader.pos = end;
  return length;
}

/** Reads an integer from 0 to `max`. */
export function readNumber(field: string, reader: WireReader, max = Number.MAX_SAFE_INTEGER): number {
  const number = reader.uint64Number();
  if (number > max) throw invalid(field, `must be an integer from 0 to ${max}`);
  return number;
}

/** Reads a text that must have the size of a key. */
export function readKey(field: string, reader: WireReader): string {
  const text = readText(field, reader);
  checkText(field, text, QUEUE_ERRORS);
  return text;
}

/** Reads the name of a header. Most names recur, so a cache spares decoding them. */
export function readName(bytes: Buffer, reader: WireReader): string {
  const start = reader.pos;
  const end = reader.contentEnd();
  const name = recentText(bytes, reader.pos, end);
  reader.pos = name === undefined ? start : end;
  return name ?? readText('headers', reader);
}

/** Decoding replaces invalid bytes, which would make different texts equal. */
function readText(field: string, reader: WireReader): string {
  const start = reader.pos;
  const text = reader.string();
  if (!text.includes('\ufffd')) return text;
  reader.pos = start;
  if (isUtf8(reader.content())) return text;
  throw invalid(field, 'must be valid UTF-8');
}

/** The error for a tag that no sender may use. `field` names the field that contains it, if one does. */
export function forbiddenField(tag: number, field?: string): QueueError {
  return new QueueError('invalid_argument', `a client cannot set field ${tag >>> 3} of this type`, false, field);
}

/** The error for a field that breaks a rule, such as "must be valid UTF-8". */
export function invalid(field: string, rule: string): QueueError {
  return new QueueError('invalid_argument', `${field} ${rule}`, false, field);
}

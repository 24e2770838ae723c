/**
 * Writes the payload of SEND_RECORDS into one buffer that all payloads reuse. A caller calls `beginPayload`, writes the
 * fields and calls `takePayload`, with no pause in between. The generated `writeMessage` calls one function of this file
 * for each field of a message. A node stores each record as it is, so every length takes as few bytes as possible.
 */

import type { BinaryBody } from '../encoding/binary_body.js';
import { varintBytes, writeVarint } from '../encoding/varint.js';
import { HeaderTag } from '../generated/record_tags.js';
import type { CheckedFields } from '../queue_api/message_fields.js';
import { STREAM_JSON_BYTES_MAX } from './stream_frames.js';

/** A text is cut at the end of this buffer, which is so far behind the limit of a payload that the cut is noticed. */
const SCRATCH = Buffer.allocUnsafeSlow(STREAM_JSON_BYTES_MAX + 1024);
const SHORT_TEXT_LENGTH_MAX = 40;
/** The position of the next byte in `SCRATCH`. */
let at = 0;

/** A message that is within the limits, as the HTTP API takes it. */
export interface CheckedMessage extends CheckedFields {
  readonly body?: string | undefined;
  readonly body_base64?: BinaryBody | undefined;
  readonly headers?: Readonly<Record<string, string>> | undefined;
}

/** Starts a new payload with some fields that are already encoded. */
export function beginPayload(head: Buffer): void {
  at = head.copy(SCRATCH);
}

/** The size of the payload so far. The caller must discard a payload that exceeds `STREAM_JSON_BYTES_MAX`. */
export function payloadBytes(): number {
  return at;
}

/** Returns a copy of the payload. */
export function takePayload(): Buffer {
  return Buffer.from(SCRATCH.subarray(0, at));
}

/** Writes the body of a message, which is either a text or bytes. */
export function writeBody(tag: number, { body, body_base64 }: CheckedMessage): void {
  writeText(tag, body);
  if (body_base64 !== undefined) writeBytes(tag, body_base64);
}

/** Writes each header as a `MessageHeader`. */
export function writeHeaders(tag: number, headers: CheckedMessage['headers']): void {
  if (headers === undefined) return;
  for (const name of Object.keys(headers)) {
    const start = beginField(tag, 0);
    writeText(HeaderTag.name, name);
    writeText(HeaderTag.value, headers[name]);
    endField(start, 0);
  }
}

/** Writes a time in ISO 8601 as milliseconds since 1970, unless it is undefined. */
export function writeInstant(tag: number, instant: string | undefined): void {
  // In a record, 0 means that no time is set. For `deliver_at`, that would apply the queue's default delay.
  if (instant !== undefined) writeNumber(tag, Math.max(1, Date.parse(instant)));
}

/** Writes a text, unless it is undefined. */
export function writeText(tag: number, text: string | undefined): void {
  if (text === undefined || writeShortAscii(tag, text)) return;
  const start = beginField(tag, text.length);
  if (at < SCRATCH.length) at += SCRATCH.write(text, at);
  endField(start, text.length);
}

/** Returns false if the text needs Node's encoder, whose call costs more than this loop. */
function writeShortAscii(tag: number, text: string): boolean {
  const { length } = text;
  if (length > SHORT_TEXT_LENGTH_MAX) return false;
  const start = writeVarint(SCRATCH, at, tag) + 1;
  for (let index = 0; index < length; index += 1) {
    const code = text.charCodeAt(index);
    if (code >= 0x80) return false;
    SCRATCH[start + index] = code;
  }
  SCRATCH[start - 1] = length;
  at = start + length;
  return true;
}

function writeBytes(tag: number, bytes: Uint8Array): void {
  writeNumber(tag, bytes.length);
  if (at + bytes.length <= SCRATCH.length) SCRATCH.set(bytes, at);
  at += bytes.length;
}

/** Writes an integer that is not negative, unless it is undefined. */
export function writeNumber(tag: number, value: number | undefined): void {
  if (value !== undefined) at = writeVarint(SCRATCH, writeVarint(SCRATCH, at, tag), value);
}

/** Leaves room for the length of about `expected_bytes`, and returns the position of the content. */
export function beginField(tag: number, expected_bytes: number): number {
  at = writeVarint(SCRATCH, at, tag) + varintBytes(expected_bytes);
  return at;
}

/** Writes the length before the content, which moves if the length is longer or shorter than expected. */
export function endField(start: number, expected_bytes: number): void {
  const length = at - start;
  const shift = varintBytes(length) - varintBytes(expected_bytes);
  if (shift !== 0) SCRATCH.copyWithin(start + shift, start, at);
  writeVarint(SCRATCH, start - varintBytes(expected_bytes), length);
  at += shift;
}

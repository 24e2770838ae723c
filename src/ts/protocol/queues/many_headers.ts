/**
 * Converts a batch with many headers one message at a time, and lets the event loop run in between. A valid batch can
 * have 100,000 headers and more. On a busy machine, converting them at once takes longer than a master's lease.
 */

import { WireReader, WireType } from '../../common/encoding/wire_reader.js';
import { concatInTurns, mapInTurns } from '../../common/throttling/turn_budget.js';
import { decode, encode, type Init, type QueueMessage, type SendRequest } from '../messages.js';
import { SIZE_OF, WireWriter } from '../wire_writer.js';
import { CheckedRecord } from './checked_record.js';

/** The most headers that are converted without a pause. */
export const AT_ONCE_HEADERS_MAX = 10_000;
/** The most headers that are decoded for one reply. Five bytes of a record can become about 200 bytes of objects. */
export const REPLY_HEADERS_MAX = 100_000;
/** The tag of `SendRequest.messages`. */
export const MESSAGE_TAG = 2 * 8 + WireType.BYTES;
/** The tag of `QueueMessage.headers`. */
export const HEADER_TAG = 3 * 8 + WireType.BYTES;
/** An encoded header has two tags, two lengths and a name. */
const HEADER_BYTES_MIN = 5;
/** Lists of records are decoded one at a time, because their headers count against no memory budget yet. */
const DECODINGS: Promise<unknown>[] = [];
/** A further list is decoded at once, which slows its callers down. */
const DECODINGS_MAX = 8;

/** Whether a batch has too many headers to convert at once. */
export function hasManyHeaders({ messages }: Pick<Init<SendRequest>, 'messages'>): boolean {
  let count = 0;
  for (const message of messages ?? []) count += countHeaders(message);
  return count > AT_ONCE_HEADERS_MAX;
}

/** The number of a message's headers. It decodes no record. */
export function countHeaders(message: Init<QueueMessage>): number {
  return message instanceof CheckedRecord ? message.header_count : (message.headers?.length ?? 0);
}

/** Like `hasManyHeaders`, for encoded messages. Throws PhxError PROTOBUF_PARSE. */
export function encodesManyHeaders(records: readonly Uint8Array[]): boolean {
  if (records.reduce((sum, { length }) => sum + length, 0) <= HEADER_BYTES_MIN * AT_ONCE_HEADERS_MAX) return false;
  let count = 0;
  for (const record of records) {
    count += measureFields(record, HEADER_TAG)[0];
    if (count > AT_ONCE_HEADERS_MAX) return true;
  }
  return false;
}

/** The number of leading records whose headers fit into one reply, but at least one. Throws PhxError PROTOBUF_PARSE. */
export function countFitting(list: readonly { readonly message: Uint8Array }[]): number {
  const bytes = list.reduce((sum, { message }) => sum + message.length, 0);
  if (bytes <= HEADER_BYTES_MIN * REPLY_HEADERS_MAX) return list.length;
  let count = 0;
  for (const [at, { message }] of list.entries()) {
    count += measureFields(message, HEADER_TAG)[0];
    if (count > REPLY_HEADERS_MAX) return Math.max(at, 1);
  }
  return list.length;
}

/** Like `list.map(convert)`, where `convert` decodes the record in `message`. Only many headers give a promise. */
export function mapRecords<Each extends { readonly message: Uint8Array }, Result>(
  list: readonly Each[],
  convert: (each: Each, at: number) => Result,
): Result[] | Promise<Result[]> {
  if (DECODINGS.length >= DECODINGS_MAX || !encodesManyHeaders(list.map(({ message }) => message))) {
    return list.map(convert);
  }
  const decoding = Promise.allSettled(DECODINGS.slice(-1)).then(() => mapInTurns(list, convert));
  DECODINGS.push(decoding);
  return decoding.finally(() => void DECODINGS.shift());
}

/** Decodes the records of messages. */
export function decodeRecords(records: readonly Uint8Array[]): QueueMessage[] | Promise<QueueMessage[]> {
  return pickFromRecords(records, (message) => message);
}

/** Decodes the records of messages, and keeps only what `pick` returns, so that their headers can be freed at once. */
export function pickFromRecords<Result>(
  records: readonly Uint8Array[],
  pick: (message: QueueMessage, at: number) => Result,
): Result[] | Promise<Result[]> {
  const list = records.map((message) => ({ message }));
  return mapRecords(list, ({ message }, at) => pick(decode('QueueMessage', message), at));
}

/** Encodes a Send request. It copies checked records as they are, and only many decoded headers give a promise. */
export function encodeSend(request: Init<SendRequest>): Uint8Array | Promise<Uint8Array> {
  const { messages = [], has_records: _, ...others } = request;
  if (!messages.every((message) => message instanceof CheckedRecord)) {
    return hasManyHeaders(request) ? encodeSendInTurns(request) : encode('SendRequest', request);
  }
  const head = encode('SendRequest', { has_records: true, ...others });
  const writer = new WireWriter(messages.reduce((sum, { encoded }) => sum + 1 + SIZE_OF.bytes(encoded), head.length));
  writer.buffer.set(head);
  writer.pos = head.length;
  for (const { encoded } of messages) {
    writer.uint32(MESSAGE_TAG);
    writer.bytes(encoded);
  }
  return writer.buffer;
}

/** Encodes a Send request. Protobuf reads concatenated encodings as one message. */
export async function encodeSendInTurns({ messages, ...others }: Init<SendRequest>): Promise<Uint8Array> {
  const parts = await mapInTurns(messages ?? [], (message) => encode('SendRequest', { messages: [message] }));
  return concatInTurns([encode('SendRequest', others), ...parts]);
}

/** Decodes a Send request. Relayed records keep the form in which they are stored. */
export function decodeSend(body: Uint8Array): SendRequest {
  const { request, records } = splitSend(body);
  request.messages = records.map(readerOf(request));
  return request;
}

/** Decodes a Send request without its messages, so that a refusal costs little. `decodeMessages` adds them. */
export function decodeSendInTurns(body: Uint8Array): { request: SendRequest; decodeMessages: () => Promise<void> } {
  const { request, records } = splitSend(body);
  const decodeMessages = async (): Promise<void> => {
    request.messages = await mapInTurns(records, readerOf(request));
  };
  return { request, decodeMessages };
}

function readerOf({ has_records }: SendRequest): (record: Buffer) => QueueMessage {
  return has_records ? (record) => new CheckedRecord(record) : (record) => decode('QueueMessage', record);
}

function splitSend(body: Uint8Array): { request: SendRequest; records: Buffer[] } {
  // Reading a text from a plain Uint8Array would make a Buffer each time.
  const bytes = Buffer.from(body.buffer, body.byteOffset, body.length);
  const reader = new WireReader(bytes);
  const records: Buffer[] = [];
  const others: Uint8Array[] = [];
  let others_start = 0;
  while (reader.pos < reader.end) {
    const start = reader.pos;
    const tag = reader.tag();
    if (tag === MESSAGE_TAG) {
      if (start > others_start) others.push(bytes.subarray(others_start, start));
      others_start = reader.contentEnd();
      records.push(bytes.subarray(reader.pos, others_start));
      reader.pos = others_start;
    } else reader.skip(tag);
  }
  return { request: decode('SendRequest', Buffer.concat([...others, bytes.subarray(others_start)])), records };
}

/** The number and the size of the fields of an encoded message that have one tag. */
export function measureFields(message: Uint8Array, wanted_tag: number): [count: number, bytes: number] {
  const reader = new WireReader(message);
  let [count, bytes] = [0, 0];
  while (reader.pos < reader.end) {
    const start = reader.pos;
    const tag = reader.tag();
    reader.skip(tag);
    if (tag !== wanted_tag) continue;
    count += 1;
    bytes += reader.pos - start;
  }
  return [count, bytes];
}

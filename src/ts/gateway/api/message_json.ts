/** The JSON form of a stored message. */
import { isUtf8 } from 'node:buffer';
import type { MessageHeader } from '../../protocol/messages.js';
import type { Message } from '../../store_client/queues/receiver.js';
import { Count, formatInstant, instant, Priority } from './fields.js';
import { type Static, type TObject, Type } from './schema.js';

/** The fields that every reply with a message has. */
export const MESSAGE_FIELDS = {
  id: Type.String({ description: 'Stays the same through delays, retries, redrives and replays.' }),
  sent_at: instant('When the queue stored the message.'),
  headers: Type.Record(Type.String()),
  priority: Priority,
  ...Type.AllOptional({
    body: Type.String({ description: 'The body, if it is valid UTF-8.' }),
    body_base64: Type.String({ description: 'The body, if it is not valid UTF-8.' }),
    key: Type.String(),
    tenant: Type.String(),
    headers_base64: Type.Record(Type.String(), { description: 'The headers whose values are not valid UTF-8.' }),
    dedup_id: Type.String(),
    buffer_type: Type.Integer({ description: 'The compression of an item of a pub, if the body still has it.' }),
    origin: Type.Object(
      {
        queue: Type.String(),
        group: Type.String(),
        id: Type.String(),
        reason: Type.String(),
        attempts: Count,
        sent_at: instant('When the original queue stored the message.'),
        dedup_id: Type.Optional(Type.String()),
      },
      { description: 'Where the message failed before it moved to this dead-letter queue.' },
    ),
  }),
};

/** The JSON form of a message. */
export type MessageJson = Static<TObject<typeof MESSAGE_FIELDS>>;

/** Converts a message, and keeps every byte of its body and headers. */
export function messageJson(message: Message): MessageJson {
  const { id, body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant } = message;
  const json: MessageJson = { id, sent_at: formatInstant(sent_at_ms), headers: {}, priority };
  if (isUtf8(body)) json.body = toText(body, 'utf8');
  else json.body_base64 = toText(body, 'base64');
  if (key !== '') json.key = key;
  if (tenant !== '') json.tenant = tenant;
  if (headers.length > 0) {
    const texts = headers.filter(({ value }) => isUtf8(value));
    json.headers = headersJson(texts, 'utf8');
    const others = texts.length === headers.length ? [] : headers.filter(({ value }) => !isUtf8(value));
    if (others.length > 0) json.headers_base64 = headersJson(others, 'base64');
  }
  if (dedup_id !== '') json.dedup_id = dedup_id;
  if (buffer_type !== 0) json.buffer_type = buffer_type;
  if (origin !== undefined) {
    const { queue, group, reason, attempts } = origin;
    json.origin = { queue, group, id: origin.id, reason, attempts, sent_at: formatInstant(origin.sent_at_ms) };
    if (origin.dedup_id !== '') json.origin.dedup_id = origin.dedup_id;
  }
  return json;
}

function headersJson(headers: readonly MessageHeader[], encoding: BufferEncoding): Record<string, string> {
  return Object.fromEntries(headers.map(({ name, value }) => [name, toText(value, encoding)]));
}

function toText(bytes: Uint8Array, encoding: BufferEncoding): string {
  const buffer = bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return buffer.toString(encoding);
}

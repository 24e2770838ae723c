/** Shrinks the elements of a page for a caller who must not see content. The gateway decides which fields it shows. */
import { WireReader } from '../../../../common/encoding/wire_reader.js';
import { RecordTag } from '../../../../common/generated/record_tags.js';
import { KIND_HEADER } from '../../../../common/queue_api/message_fields.js';
import { withoutLog } from '../../../../common/text/error_text.js';
import { encode, type Init, type StoredMessage } from '../../../../protocol/messages.js';
import { kindOfRecord } from '../../../../protocol/queues/record_kind.js';

/** Removes the body, the headers other than the kind, the result and the logs. */
export function withoutContent({ message, details, ...others }: Init<StoredMessage>): Init<StoredMessage> {
  const errors = details?.errors?.map((each) => ({ ...each, reason: withoutLog(each.reason ?? '') }));
  return {
    ...others,
    message: message && recordWithoutContent(message),
    details: { ...details, errors, result: undefined },
  };
}

/** It decodes no header, because a record may have thousands. Protobuf reads concatenated encodings as one message. */
function recordWithoutContent(record: Uint8Array): Uint8Array {
  const kind = kindOfRecord(record);
  const parts =
    kind === '' ? [] : [encode('QueueMessage', { headers: [{ name: KIND_HEADER, value: Buffer.from(kind) }] })];
  for (const reader = new WireReader(record); reader.pos < reader.end; ) {
    const start = reader.pos;
    const tag = reader.tag();
    reader.skip(tag);
    if (tag !== RecordTag.body && tag !== RecordTag.headers) parts.push(record.subarray(start, reader.pos));
  }
  return Buffer.concat(parts);
}

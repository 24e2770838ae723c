/** Reads the kind of a message from its record, without decoding the rest. */
import { WireReader } from '../../common/encoding/wire_reader.js';
import { HeaderTag, RecordTag } from '../../common/generated/record_tags.js';
import { KIND_HEADER } from '../../common/queue_api/message_fields.js';

/** Returns the kind of an encoded `QueueMessage`, or the empty string if it has none. */
export function kindOfRecord(record: Uint8Array): string {
  for (const reader = new WireReader(record); reader.pos < reader.end; ) {
    const tag = reader.tag();
    if (tag !== RecordTag.headers) reader.skip(tag);
    else {
      const kind = kindOfHeader(reader);
      if (kind !== '') return kind;
    }
  }
  return '';
}

/** Whether the filter of a group lets the message with this record pass. */
export function passesFilter({ kinds }: { readonly kinds: readonly string[] }, record: Uint8Array): boolean {
  return kinds.length === 0 || kinds.includes(kindOfRecord(record));
}

/** The fields of a record are in ascending order, so the name of a header comes before its value. */
function kindOfHeader(reader: WireReader): string {
  let is_kind = false;
  for (const end = reader.contentEnd(); reader.pos < end; ) {
    const tag = reader.tag();
    if (tag === HeaderTag.name) is_kind = readsKindHeader(reader);
    else if (tag === HeaderTag.value && is_kind) {
      const kind = reader.string();
      reader.pos = end;
      return kind;
    } else reader.skip(tag);
  }
  return '';
}

function readsKindHeader(reader: WireReader): boolean {
  const end = reader.contentEnd();
  const start = reader.pos;
  reader.pos = end;
  if (end - start !== KIND_HEADER.length) return false;
  for (let at = start; at < end; at += 1) if (reader.bytes[at] !== KIND_HEADER.charCodeAt(at - start)) return false;
  return true;
}

/**
 * The extension `records` of the stream (docs/reference/stream.md#handles-and-records). Its calls carry messages in
 * their stored form and ids as numbers, and name a queue by a handle.
 */

import { Table } from '../encoding/table_codec.js';
import { WireType } from '../encoding/wire_reader.js';
import { PROBLEM, PRODUCER } from './stream_payloads.js';

/** The header of the reply to an upgrade in which a node lists its extensions, separated by commas. */
export const EXTENSIONS_HEADER = 'phxqueue-extensions';
/** The name of this extension. */
export const RECORDS_EXTENSION = 'records';
/** The most handles of one stream. A further one closes the oldest. */
export const HANDLES_MAX = 1_024;
/** The status of a call whose handle is closed. The call has had no effect. */
export const HANDLE_CLOSED_STATUS = 410;

const numberTag = (field: number): number => 8 * field + WireType.VARINT;
const bytesTag = (field: number): number => 8 * field + WireType.BYTES;

/** The tags of `QueueMessage` (proto/queues.proto), of its headers and of its retry settings. */
// biome-ignore format: the fields share lines.
export const RecordTag = {
  body: bytesTag(1), key: bytesTag(2), header: bytesTag(3), dedup_id: bytesTag(4), delay_ms: numberTag(5),
  deliver_at_ms: numberTag(6), sent_at_ms: numberTag(7), priority: numberTag(30), tenant: bytesTag(31),
  dedup_mode: bytesTag(32), max_delay_ms: numberTag(33), retry: bytesTag(34), buffer_type: numberTag(9),
  has_stable_key: numberTag(82), work_id: bytesTag(83), outbox_tag: numberTag(90),
  header_name: bytesTag(1), header_value: bytesTag(2),
  max_attempts: numberTag(1), backoff_min_ms: numberTag(2), backoff_max_ms: numberTag(3),
} as const;

/** The tag of each record in the payload of SEND_RECORDS. */
export const SENT_RECORD_TAG = bytesTag(1);

/** The tags of `LeasedRecords` and of `LeasedRecord` (proto/stream.proto). */
// biome-ignore format: the fields share lines.
export const LeasedTag = {
  message: bytesTag(1), lease_ms: numberTag(3),
  id: numberTag(1), lease: numberTag(2), attempt: numberTag(3), isolate: numberTag(4), record: bytesTag(6),
  keep_results: numberTag(50), last_attempt: numberTag(51), may_share: numberTag(52), excluded: numberTag(53),
} as const;

/** The payload of SEND_RECORDS. */
export const SEND_RECORDS = new Table({ records: [1, 'bytes', 'list'], producer: [2, PRODUCER] }, ['records']);

/** The payload of ACK_RECORDS. Without `partitions`, all messages are in the first partition. */
export const ACK_RECORDS = new Table(
  { ids: [1, 'uint', 'list'], leases: [2, 'uint', 'list'], partitions: [3, 'uint', 'list'] },
  ['ids', 'leases', 'partitions'],
);

/** The reply to SEND_RECORDS and to ACK_RECORDS. */
export const OUTCOMES = new Table(
  {
    ids: [1, 'uint', 'list'],
    partitions: [2, 'uint', 'list'],
    duplicates: [3, 'uint', 'list'],
    failures: [4, new Table({ position: [1, 'uint'], error: [2, PROBLEM] }), 'list'],
  },
  ['ids', 'partitions', 'duplicates', 'failures'],
);

/** A value of `OUTCOMES`. proto/stream.proto explains the fields. */
export interface Outcomes<Problem> {
  readonly ids: number[];
  readonly partitions: number[];
  readonly duplicates: number[];
  readonly failures: { readonly position: number; readonly error: Problem }[];
}

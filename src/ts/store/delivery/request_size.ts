/**
 * Limits the size of a request before it is decoded. Two bytes on the wire can become an object of hundreds of bytes,
 * so a request within the limit on bodies could otherwise exhaust the heap, or stall the master for many seconds.
 */

import { WireReader, WireType } from '../../common/encoding/wire_reader.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { ACK_SENDS_MAX, checkBatch, HEADER_OVERHEAD_BYTES } from '../../protocol/queues/limits.js';
import { HEADER_TAG, MESSAGE_TAG, measureFields } from '../../protocol/queues/many_headers.js';
import { METHOD_ENTRIES, type QueueMethod } from '../../protocol/queues/methods.js';

/** Maximum size of a request, not counting messages, the results of acks, or a workflow's value and pending steps. */
const REQUEST_BYTES_MAX = 128 * 1024;
/** A decoded header takes as much memory as this many bytes of a body, with all of their copies. */
export const DECODED_HEADER_BYTES = 64;
/** The tags of `SettleRequest.settlement`, `Settlement.results` and `SettleRequest.sends`. */
const SETTLEMENT_TAG = 2 * 8 + WireType.BYTES;
const RESULT_TAG = 32 * 8 + WireType.BYTES;
/** The children of a spawn and the outcomes of children have this tag too. */
const ACK_SEND_TAG = 72 * 8 + WireType.BYTES;
/** The tags of `value` in `StepRequest` and `ContinueRequest`, and of `StepRequest.pending`. */
const STEP_VALUE_TAG = 6 * 8 + WireType.BYTES;
const PENDING_TAG = 34 * 8 + WireType.BYTES;
/** The tag of `SendRequest.rows` and `ControlsRequest.controls`. */
const ROW_TAG = 75 * 8 + WireType.BYTES;

/**
 * Returns the size of a request, with an allowance for the headers of a large one. Throws QueueError
 * `request_too_large`, or PhxError PROTOBUF_PARSE for a large request that is malformed.
 */
export function checkRequestSize(method: QueueMethod, body: Uint8Array): number {
  if (body.length <= REQUEST_BYTES_MAX) return body.length;
  if (method === 'MoveStep') return body.length;
  if (!METHOD_ENTRIES.get(method)?.carries_messages) throw tooLarge();
  const reader = new WireReader(body);
  let [messages, headers, results, other_bytes] = [0, 0, 0, 0];
  while (reader.pos < reader.end) {
    const start = reader.pos;
    const tag = reader.tag();
    if (method !== 'Send' && tag === ACK_SEND_TAG) {
      messages += 1;
      checkBatch(Math.ceil(messages / ACK_SENDS_MAX));
      reader.skip(tag);
    } else if (method === 'Settle' && tag === SETTLEMENT_TAG) {
      const [count, bytes] = measureFields(reader.content(), RESULT_TAG);
      results += count;
      checkBatch(results);
      other_bytes += reader.pos - start - bytes;
    } else if ((method === 'RecordStep' || method === 'ContinueAsNew') && [STEP_VALUE_TAG, PENDING_TAG].includes(tag)) {
      results += Number(tag === PENDING_TAG);
      checkBatch(results);
      reader.skip(tag);
    } else if ((method === 'Send' || method === 'SendControls') && tag === ROW_TAG) {
      results += 1;
      checkBatch(results);
      reader.skip(tag);
    } else if (method === 'Send' && tag === MESSAGE_TAG) {
      messages += 1;
      headers += measureFields(reader.content(), HEADER_TAG)[0];
      // Each header counts with its overhead and a name of at least one byte.
      checkBatch(messages, headers * (HEADER_OVERHEAD_BYTES + 1));
    } else {
      reader.skip(tag);
      other_bytes += reader.pos - start;
    }
    if (other_bytes > REQUEST_BYTES_MAX) throw tooLarge();
  }
  return body.length + DECODED_HEADER_BYTES * headers;
}

function tooLarge(): QueueError {
  return new QueueError('request_too_large', `a request may have ${REQUEST_BYTES_MAX} bytes besides its messages`);
}

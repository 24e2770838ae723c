/** The limits of named queues and their checks, which both stores and clients use. */
import { BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, KEY_BYTES_MAX } from '../../common/api_limits.js';
import { QueueError } from './errors.js';

export * from '../../common/api_limits.js';

/** The number of the first partition of a named queue. Lower numbers belong to the queues of pubs. */
export const FIRST_PARTITION_NUMBER = 2 ** 30;
/** Maximum number of partitions of a pub that has lease groups. */
export const PUB_PARTITIONS_MAX = 4_096;
/** The longest wait of a Lease request. It is short, because an aborted receive must wait for the request's outcome. */
export const LEASE_WAIT_MS_MAX = 25;

const UNPAIRED_SURROGATE = /\p{Surrogate}/u;

/** Throws `invalid_argument` unless `text` fits the limit on keys and is valid Unicode. */
export function checkKey(name: string, text: string): void {
  if (text === '') return;
  // A UTF-16 unit takes at most three bytes, so a short text needs no measuring.
  if (text.length > KEY_BYTES_MAX / 3 && Buffer.byteLength(text) > KEY_BYTES_MAX) {
    throw new QueueError('invalid_argument', `${name} must not exceed ${KEY_BYTES_MAX} bytes`, false, name);
  }
  // UTF-8 encodes every unpaired surrogate alike, which would make different texts equal.
  if (UNPAIRED_SURROGATE.test(text))
    throw new QueueError('invalid_argument', `${name} must be valid Unicode`, false, name);
}

/** Throws `request_too_large` if a request has too many messages or receipts, or too many bytes of messages. */
export function checkBatch(count: number, bytes = 0): void {
  if (count <= BATCH_MESSAGES_MAX && bytes <= BATCH_BYTES_MAX) return;
  const limit = `${BATCH_MESSAGES_MAX} messages and ${BATCH_BYTES_MAX} bytes`;
  throw new QueueError('request_too_large', `a request may have at most ${limit}: split it`);
}

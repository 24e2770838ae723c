/** The ids of messages in FIFO queues. */
import { createHash } from 'node:crypto';
import { checkParameter } from './errors.js';

const TOKEN = /^[!-~]{1,128}$/;
/** Gives every sequence number 20 digits, as in SQS, so that they also sort as texts. */
const FIRST_SEQUENCE_NUMBER = 10n ** 19n;

/** Throws `InvalidParameterValue` unless a group id, deduplication id or attempt id is valid or absent. */
export function checkToken(name: string, text: string | undefined): void {
  checkParameter(text === undefined || TOKEN.test(text), `${name} must have 1 to 128 letters, digits and punctuation`);
}

/** Returns the `SequenceNumber` for the number of a message in its partition. */
export function formatSequenceNumber(number: number): string {
  return String(FIRST_SEQUENCE_NUMBER + BigInt(number));
}

/** Returns the prefix that limits a `dedup_id` to a message group. The group id itself could make it too long. */
export function groupScope(group: string): string {
  return `${createHash('sha256').update(group).digest('base64url')} `;
}

/** The limits of the HTTP API that the SDK checks itself. docs/reference/queues.md lists them all. */
import { argumentError } from './errors.js';

/** The most messages or receipts in one request or reply. */
export const BATCH_MESSAGES_MAX = 1_000;
/** Maximum size of a body. */
export const BODY_BYTES_MAX = 1024 * 1024;
/** Maximum size of the headers of a message. Each header counts with `HEADER_OVERHEAD_BYTES` more. */
export const HEADERS_BYTES_MAX = 64 * 1024;
/** The size that a header has besides its name and value. */
export const HEADER_OVERHEAD_BYTES = 8;
/** Maximum size of a key or a deduplication id. */
export const KEY_BYTES_MAX = 256;
/** The longest delay: 366 days. */
export const DELAY_MS_MAX = 366 * 86_400_000;
/** The longest lease: 12 hours. */
export const LEASE_MS_MAX = 12 * 3_600_000;
/** The most characters of a nack's reason that are worth sending, because a dead letter keeps only 1 KiB. */
export const REASON_LENGTH_MAX = 1024;

/** Throws `invalid_argument` unless the option is absent or an integer in the range. */
export function checkRange(name: string, value: number | undefined, min: number, max: number): void {
  if (value === undefined || (Number.isInteger(value) && value >= min && value <= max)) return;
  throw argumentError(`${name} must be an integer from ${min} to ${max}, not ${String(value)}`);
}

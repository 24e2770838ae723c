/**
 * The types and errors of the log in the Rust addon (crates/wal/src/node.rs). Its errors carry their code at the start of
 * the message: `LOG_LOCKED: ...`. common/addon/ has the addon's declarations, its loader and `BINDING_VERSION`.
 */

import type * as Addon from '../common/addon/generated/addon.js';
import { PhxError } from '../errors.js';

/** Entries packed into one buffer; `places` holds instance, start and length of each body. */
export type NativeEntries = Addon.NativeEntries;

/**
 * An open log in the addon. Only the methods that return a promise wait for the disk.
 *
 * `readRange` and `readPart` return the bytes synchronously if they are few and cached. Their `places` argument then
 * receives the number of entries, followed by the instance, start and length of each. Otherwise they return a promise.
 */
export type NativeLog = Addon.NativeLog;

const CODED_MESSAGE = /^(LOG_[A-Z]+|SIZE_TOO_LARGE|PROPOSE_FAST_REJECT): (.*)$/s;

/** Converts an error of the addon into a PhxError. An error without a known code is a bug and is returned unchanged. */
export function fromNativeError(error: unknown): unknown {
  const match = error instanceof Error ? CODED_MESSAGE.exec(error.message) : null;
  const message = match?.[2] ?? '';
  switch (match?.[1]) {
    case 'LOG_LOCKED':
    case 'LOG_IDENTITY':
    case 'LOG_CORRUPT':
    case 'LOG_FORMAT':
    case 'LOG_POISONED':
    case 'LOG_IO':
    case 'LOG_CLOSED':
    case 'SIZE_TOO_LARGE':
      return new PhxError(match[1], message, { cause: error });
    case 'PROPOSE_FAST_REJECT':
    case 'LOG_FULL':
      return new PhxError(match[1], message, { retryable: true, cause: error });
    default:
      return error;
  }
}

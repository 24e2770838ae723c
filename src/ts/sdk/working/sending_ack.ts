import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import { now } from '../clock.js';
import { asPhxQueueError } from '../errors.js';
import { pause } from '../waiting.js';
import type { Held, LeaseKeeper } from './lease_keeper.js';

/** The pauses between the attempts of an ack whose messages have no room. */
const FULL_BACKOFF: BackoffLimits = { first_ms: 20, longest_ms: 1_000 };
/** No pause is longer than this share of the lease, so that the lease can be renewed in time. */
const PAUSE_SHARE = 1 / 8;
/** How long a message is postponed if its worker already holds too many whose acks wait. */
const POSTPONE_MS = 30_000;

/**
 * Acknowledges a message that has sends, for a worker. While they have no room, it keeps the lease and tries again, so
 * that the handler need not run twice, and other messages get its slot. It releases the message once `isWanted`
 * returns false. `onFull` gets the first refusal. Rejects with any other failure.
 */
export async function ackWithSends(
  held: Held,
  keeper: LeaseKeeper,
  fields: object | undefined,
  isWanted: () => boolean,
  onFull: (error: unknown) => void,
): Promise<void> {
  const { lease } = held;
  const backoff = new Backoff(FULL_BACKOFF);
  for (let attempts = 1; ; attempts += 1) {
    try {
      return await lease.finish('ack', fields);
    } catch (error) {
      if (!['queue_full', 'store_full'].includes(asPhxQueueError(error).code)) throw error;
      if (attempts === 1) onFull(error);
    }
    if (attempts === 1 && !keeper.setAside(held)) return lease.finish('release', { delay_ms: POSTPONE_MS });
    await pause(Math.min(backoff.next(), lease.lease_ms * PAUSE_SHARE));
    if (lease.abort_reason !== undefined) throw lease.abort_reason;
    if (!isWanted()) return lease.finish('release');
    // A lost lease shows in the next attempt.
    if (lease.until_ms - now() < lease.lease_ms * (2 / 3)) await lease.renew().catch(() => undefined);
  }
}

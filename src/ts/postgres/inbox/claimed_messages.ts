/**
 * Tells the SDK which messages of the outbox this process has claimed and is still handling.
 *
 * The inbox identifies such a message by its header `outbox-id`. If a handler copies that header into a send to its own
 * queue, the inbox could take the new message for a repetition. The SDK therefore removes the header from such a send while
 * the claimed message is in `handled_messages`.
 */
import { shared } from '../../common/copies.js';
import { OUTBOX_ID_HEADER } from '../../common/queue_api/message_fields.js';
import { now } from '../../sdk/base/clock.js';
import type { Lease } from '../../sdk/leases/lease.js';
import { handled_messages } from '../../sdk/sending/handled_ids.js';

/** An entry of `handled_messages` that counts until its lease ends. */
class ClaimedMessage {
  readonly queue: string;
  readonly #lease: Lease;

  constructor(queue: string, lease: Lease) {
    this.queue = queue;
    this.#lease = lease;
  }

  get has_ended(): boolean {
    const { settlement, abort_reason, is_kept, until_ms } = this.#lease;
    return settlement !== undefined || abort_reason !== undefined || (!is_kept && now() > until_ms);
  }

  get headers(): Readonly<Record<string, string>> {
    return this.has_ended ? {} : this.#lease.json.headers;
  }
}

const CLAIMED = shared('claimed messages', new Set<ClaimedMessage>());
/** How many entries each new claim examines. With more than one, ended entries go faster than new ones come. */
const CHECKS_PER_CLAIM = 4;

/** Notes that a delivery has made a claim outside any step. */
export function noteClaim(queue: string, lease: Lease): void {
  if (lease.handler.has_claim) return;
  lease.handler.has_claim = true;
  if (!(OUTBOX_ID_HEADER in lease.json.headers)) return;
  // No event marks the end of a lease from `receive`, so each claim looks at the next few entries in turn.
  let checks = Math.min(CHECKS_PER_CLAIM, CLAIMED.size);
  for (const entry of CLAIMED) {
    if (checks-- === 0) break;
    CLAIMED.delete(entry);
    if (entry.has_ended) handled_messages.delete(entry);
    else CLAIMED.add(entry);
  }
  const entry = new ClaimedMessage(queue, lease);
  CLAIMED.add(entry);
  handled_messages.add(entry);
}

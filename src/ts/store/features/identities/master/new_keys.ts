/** A master's checks of the option `new_keys` of replays and redrives. */

import type { ChangeStamp, QueueTarget } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { checkRenewable } from '../../../../protocol/queues/new_keys.js';
import { hashOf } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';

interface RenewingRequest {
  readonly new_keys: boolean;
  readonly change: ChangeStamp | undefined;
}

/**
 * The renewal that a request gives its messages, or 0 without `new_keys`. It comes from the change's id, because a restore
 * would make a counter repeat a number whose keys have been used. Throws QueueError.
 */
export function renewalFor({ new_keys, change }: RenewingRequest): number {
  if (!new_keys) return 0;
  checkArgument(change !== undefined, 'new_keys needs the id of a change', 'new_keys');
  return hashOf(`renewal ${change.id}`) || 1;
}

/** Like `renewalFor`, for a request to the queue whose messages are renewed, and not to its dead-letter queue. */
export function ownRenewalFor(context: QueueContext, target: QueueTarget, request: RenewingRequest): number {
  const renewal = renewalFor(request);
  if (renewal !== 0) checkRenewable(context.partition(target).queue);
  return renewal;
}

/** The lease commands of a subscription between their proposal and their delivery. */
import { ignoreFailure } from '../../../errors.js';
import type { QueueTarget } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { SettleAction } from '../../../protocol/queues/methods.js';
import { isWrongReplica } from '../../../rpc/client/master_client.js';
import { type QueueContext, RefusalError } from '../../host/context.js';
import type { LeaseGrant } from '../../queue/grant.js';
import type { LeaseWait } from '../leasing.js';

/** One lease command of a subscription. */
export interface PendingLease extends LeaseWait {
  readonly request_id: string;
  readonly digest: Uint8Array;
  /** The credit that it uses. 0 if it only looks up the leases of an earlier attempt. */
  readonly count: number;
  /** The subscription's limit at the proposal. */
  readonly limit: number;
  readonly granting: Promise<readonly LeaseGrant[]>;
  /** Undefined until `granting` has settled. */
  outcome: readonly LeaseGrant[] | { readonly error: unknown } | undefined;
  /** When its leases were granted, by the monotonic clock. */
  granted_ms: number | undefined;
}

/**
 * Waits for lease commands, and releases their messages, unless a repeated request has returned them. One command
 * releases all, so that a failure leaves no gap in the request ids. Resolves to false if leases may remain.
 */
export async function releasePending(
  context: QueueContext,
  target: QueueTarget,
  pending: readonly PendingLease[],
): Promise<boolean> {
  const grants: LeaseGrant[] = [];
  let is_known = true;
  for (const { granting } of pending) {
    try {
      grants.push(...(await granting));
    } catch (error) {
      ignoreFailure(error);
      is_known &&= isRefused(error);
    }
  }
  if (!is_known || grants.length === 0) return is_known;
  const ids = grants.map(({ id }) => id);
  const leases = grants.map(({ lease }) => lease);
  const settlement = { action: SettleAction.RELEASE, ids, leases, unless_repeated: true, unstarted: true };
  return (await context.apply(target, 'settle', { settlement }).catch(ignoreFailure)) !== undefined;
}

function isRefused(error: unknown): boolean {
  if (error instanceof RefusalError) return isWrongReplica(error.refusal.code);
  return error instanceof QueueError && !error.outcome_unknown;
}

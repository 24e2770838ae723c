/** Selects and leases the messages for a receive. Every replica runs this, so the LEASE command names no messages. */
import type { LeaseCommand } from '../../../protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../../protocol/queues/limits.js';
import type { CommandContext } from './command.js';
import { type Delivery, DeliveryState } from './delivery.js';
import { digestText } from './digests.js';
import type { LeaseGroup } from './lease_group.js';
import { ISOLATE_AFTER_EXPIRIES, STEP_MESSAGES_MAX } from './limits.js';
import type { RecordLocation } from './message_ref.js';
import { revokeSuccessors } from './settle.js';

/** A lease at the moment when it was granted. */
export interface LeaseGrant extends RecordLocation {
  readonly id: number;
  readonly lease: number;
  readonly attempt: number;
  readonly isolate: boolean;
  readonly first_received_at_ms: number;
}

/** Leases messages of a group. `has_space` is false once the Paxos group's state has reached its limit. */
export function grantLeases(
  group: LeaseGroup,
  command: LeaseCommand,
  now: CommandContext,
  has_space: boolean,
): LeaseGrant[] {
  const { unsettled } = group;
  const request = digestText(command.request_digest);
  const deadline_ms = now.clock_ms + (command.lease_ms || group.settings.lease_ms);
  const repeated = unsettled.leasedBy(request);
  if (repeated.length > 0 || group.entry.paused) {
    for (const delivery of repeated) {
      unsettled.setState(delivery, DeliveryState.IN_FLIGHT, Math.max(delivery.due_ms, deadline_ms));
      if (delivery.batch !== null) delivery.batch.is_repeated = true;
    }
    return repeated.map(toGrant);
  }
  const grants: LeaseGrant[] = [];
  const granted_by_key = new Map<number, number>();
  /** Whether a message may go out in this reply together with the earlier messages of its key. */
  const mayFollow = ({ key_hash, state, previous }: Delivery): boolean =>
    state === DeliveryState.WAITING &&
    previous?.state === DeliveryState.IN_FLIGHT &&
    (granted_by_key.get(key_hash) ?? command.per_key) < command.per_key;
  let bytes = 0;
  let taken = 0;
  // The successor by key of the message that was leased last, or the message that was just taken from the backlog.
  let follower: Delivery | null | undefined;
  while (grants.length < command.max) {
    const delivery: Delivery | undefined = follower && mayFollow(follower) ? follower : unsettled.ready.first;
    if (delivery === undefined) {
      if (taken === STEP_MESSAGES_MAX || !group.canTake(has_space)) break;
      taken += 1;
      follower = group.take();
      continue;
    }
    bytes += delivery.length;
    if (grants.length > 0 && (isIsolated(delivery) || bytes > BATCH_BYTES_MAX)) break;
    startLease(group, delivery, deadline_ms, now.wall_ms);
    if (request !== '') unsettled.joinBatch(delivery, request);
    grants.push(toGrant(delivery));
    if (isIsolated(delivery)) break;
    if (command.per_key > 1) granted_by_key.set(delivery.key_hash, (granted_by_key.get(delivery.key_hash) ?? 0) + 1);
    follower = delivery.next;
  }
  return grants;
}

function startLease(group: LeaseGroup, delivery: Delivery, deadline_ms: number, wall_ms: number): void {
  // Expired leases of this key could still be acknowledged until now.
  group.endLease(delivery);
  revokeSuccessors(group, delivery);
  delivery.lease = group.leases.issue();
  delivery.attempts += 1;
  delivery.first_received_ms ||= wall_ms;
  group.unsettled.setState(delivery, DeliveryState.IN_FLIGHT, deadline_ms);
}

function isIsolated({ expiries }: Delivery): boolean {
  return expiries >= ISOLATE_AFTER_EXPIRIES;
}

function toGrant(delivery: Delivery): LeaseGrant {
  const { id, lease, attempts: attempt, first_received_ms: first_received_at_ms } = delivery;
  const { instance, offset, length, checksum } = delivery;
  const isolate = isIsolated(delivery);
  return { id, lease, attempt, isolate, first_received_at_ms, instance, offset, length, checksum };
}

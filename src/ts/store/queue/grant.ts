/** Leases the messages for a receive. Every replica runs this, so the LEASE command names no messages. */

import type { LeaseCommand } from '../../protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../protocol/queues/limits.js';
import { StrictOrder } from '../../protocol/queues/strict_order.js';
import type { CommandContext } from './command.js';
import { digestText } from './digests.js';
import type { LeaseGroup } from './lease_group.js';
import { assertTransition } from './life_cycle.js';
import { isSuspect, otherSuspectsMax } from './suspects.js';
import { type Delivery, DeliveryState } from './tables/delivery.js';
import { EXPIRED, LOST } from './tables/lease_numbers.js';
import type { MessageRef, MessageRun, RecordLocation } from './tables/message_ref.js';

/** A lease at the moment when it was granted. */
export interface LeaseGrant extends RecordLocation {
  readonly id: number;
  readonly lease: number;
  readonly attempt: number;
  readonly isolate: boolean;
  readonly first_received_at_ms: number;
}

/** Chooses the next message for a reply in place of the scheduler. It returns undefined if it has no more. */
export type PickMessage = () => MessageRef | undefined;

/** Leases messages of a group. `has_space` is false once the Paxos group's state has reached its limit. */
export function grantLeases(
  group: LeaseGroup,
  command: LeaseCommand,
  now: CommandContext,
  has_space: boolean,
  pick?: PickMessage,
): LeaseGrant[] {
  const { unsettled } = group;
  const reply = new LeaseReply(group, command, now, pick);
  const repeated = unsettled.leasedBy(reply.request);
  // A request that is repeated gets the same leases again.
  if (repeated.length > 0 || group.entry.paused || now.restore_hold) {
    for (const delivery of repeated) {
      unsettled.setState(delivery, DeliveryState.IN_FLIGHT, Math.max(delivery.due_ms, reply.deadline_ms));
      if (delivery.batch !== null) delivery.batch.is_repeated = true;
    }
    return repeated.map((delivery) => toGrant(delivery, delivery.ref));
  }
  if (!followsDelivery(group, command)) return [];
  group.fill(reply, now, has_space);
  now.budget?.countLeases(reply.grants.length);
  return reply.grants;
}

/** A worker looks for lost deliveries only up to the first request id without leases, or with a message to isolate. */
function followsDelivery({ unsettled }: LeaseGroup, { previous_digest }: LeaseCommand): boolean {
  if (previous_digest.length === 0) return true;
  const [first] = unsettled.leasedBy(digestText(previous_digest));
  return first !== undefined && !isSuspect(first.expiries);
}

/** Collects the leases of one command. The group selects the messages, and this class applies the command's limits. */
export class LeaseReply {
  readonly grants: LeaseGrant[] = [];
  readonly request: string;
  readonly deadline_ms: number;
  readonly pick: PickMessage | undefined;
  readonly is_draining: boolean;
  readonly #group: LeaseGroup;
  readonly #per_key: number;
  readonly #wall_ms: number;
  readonly #granted_by_key = new Map<number, number>();
  #max: number;
  #bytes = 0;
  /** The suspects that the worker's process holds, with those of this reply. It stays 0 if the process had none. */
  #suspects: number;

  constructor(group: LeaseGroup, command: LeaseCommand, now: CommandContext, pick?: PickMessage) {
    this.request = digestText(command.request_digest);
    this.deadline_ms = now.clock_ms + (command.lease_ms || group.settings.lease_ms);
    this.pick = pick;
    this.is_draining = command.is_draining;
    this.#group = group;
    this.#per_key = group.settings.strict_order === StrictOrder.ALWAYS ? 1 : command.per_key;
    this.#suspects = command.suspects_held;
    this.#wall_ms = now.wall_ms;
    this.#max = Math.min(command.max, now.budget?.leases_max ?? command.max);
  }

  get is_full(): boolean {
    return this.grants.length >= this.#max;
  }

  /** The number of further messages that the command allows. */
  get room(): number {
    return this.#max - this.grants.length;
  }

  /** Whether the reply goes to a process that holds suspects, and may therefore crash. */
  get joins_suspects(): boolean {
    return this.#suspects > 0;
  }

  /** Whether a message must stay away from the suspects of the worker's process. `earlier` is its last delivery. */
  skips(ref: MessageRef, earlier: Delivery | undefined): boolean {
    if (!this.joins_suspects) return false;
    const attempt = (earlier ?? ref).attempts + 1;
    return this.#suspects > otherSuspectsMax(this.#group, ref.id, attempt, earlier?.expiries ?? 0);
  }

  /** Whether the reply has some messages of a key, and may have more. */
  wantsMoreOf(key_hash: number): boolean {
    return this.#per_key > 1 && (this.#granted_by_key.get(key_hash) ?? this.#per_key) < this.#per_key;
  }

  /** Whether an unsettled message may go out in this reply together with the earlier messages of its key. */
  mayFollow(delivery: Delivery): boolean {
    return (
      delivery.state === DeliveryState.WAITING &&
      delivery.previous?.state === DeliveryState.IN_FLIGHT &&
      this.wantsMoreOf(delivery.ref.key_hash)
    );
  }

  /** Whether the reply has space for a message, of which `expiries` leases in a row have expired. */
  admits(ref: MessageRef, expiries: number): boolean {
    if (this.grants.length === 0) return true;
    return (this.joins_suspects || !isSuspect(expiries)) && this.#bytes + this.#sizeOf(ref) <= BATCH_BYTES_MAX;
  }

  /** Leases a message that the reply admits. */
  add(delivery: Delivery, ref: MessageRef): void {
    const group = this.#group;
    assertTransition(delivery, 'lease');
    // Expired leases of this key could still be acknowledged until now.
    group.endLease(delivery, delivery.is_expiry_counted ? EXPIRED : LOST);
    group.revokeSuccessors(delivery);
    delivery.lease = group.leases.issue();
    delivery.attempts += 1;
    for (const feature of group.features.hooks) feature.leased?.(group, ref.id);
    delivery.first_received_ms ||= this.#wall_ms;
    group.unsettled.setState(delivery, DeliveryState.IN_FLIGHT, this.deadline_ms);
    if (this.request !== '') group.unsettled.joinBatch(delivery, this.request);
    this.grants.push(toGrant(delivery, ref));
    this.#bytes += this.#sizeOf(ref);
    if (isSuspect(delivery.expiries)) {
      if (this.joins_suspects) this.#suspects += 1;
      else this.#max = 0;
    }
    if (this.#per_key > 1) this.#granted_by_key.set(ref.key_hash, (this.#granted_by_key.get(ref.key_hash) ?? 0) + 1);
  }

  /** Whether the reply has space for a message after a run, and no later message of its key may have to follow it. */
  admitsAfter({ sum }: MessageRun, { key_hash, length }: MessageRef): boolean {
    return this.#bytes + sum.bytes + length <= BATCH_BYTES_MAX && (key_hash === 0 || this.#per_key <= 1);
  }

  /** Gives the messages of a run their first leases. The caller takes them out of the backlog. */
  addRun(run: MessageRun): void {
    const { leases, unsettled } = this.#group;
    const { deadline_ms: due_ms, request, grants } = this;
    const first_received_at_ms = this.#wall_ms;
    unsettled.addRun(run, { first_lease: leases.last + 1, received_ms: first_received_at_ms, due_ms, request });
    for (const { id, attempts, instance, offset, length, checksum } of run.refs) {
      const lease = leases.issue();
      const attempt = attempts + 1;
      grants.push({ id, lease, attempt, isolate: false, first_received_at_ms, instance, offset, length, checksum });
    }
    this.#bytes += run.sum.bytes;
  }

  #sizeOf({ id, length }: MessageRef): number {
    return length + (this.#group.progressOf(id)?.reply_bytes ?? 0);
  }
}

function toGrant(delivery: Delivery, { id, instance, offset, length, checksum }: MessageRef): LeaseGrant {
  const { lease, attempts: attempt, first_received_ms: first_received_at_ms } = delivery;
  const isolate = isSuspect(delivery.expiries);
  return { id, lease, attempt, isolate, first_received_at_ms, instance, offset, length, checksum };
}

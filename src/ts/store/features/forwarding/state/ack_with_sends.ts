/** Applies acks that carry messages. The messages of an ack become waiting sends exactly if the ack applies. */

import { assert } from '../../../../errors.js';
import type {
  AckWithSendsCommand,
  DropSendsCommand,
  ForwardedMessage,
  RefusedAck,
} from '../../../../protocol/messages.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { settleLeases } from '../../../queue/settle.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import type { WaitingSends } from './waiting_sends.js';
import { waitingSendsOf } from './waiting_sends.js';

/** The outcome of each ack. One that is refused for lack of room is not applied, and keeps its lease. */
export interface AckOutcomes {
  readonly applied: boolean[];
  /** The indexes of the refused acks. */
  readonly refused: number[];
}

/** Applies the command. `has_space` tells whether the state of the Paxos group may grow. */
export function ackWithSends(
  waiting_sends: WaitingSends,
  group: LeaseGroup,
  command: AckWithSendsCommand,
  now: CommandContext,
  has_space: boolean,
): AckOutcomes {
  assert(command.settlement !== undefined, 'the command has a settlement');
  const sends = sendsOfEachAck(command);
  const refused_by_master = new Set(command.refused);
  const refused_keys = new Set<number>();
  const refused: number[] = [];
  for (const ack of command.refused_by_client) markRefused(group, ack);
  const takeSends = (index: number, delivery: Delivery | undefined): boolean => {
    const [messages, key_hash] = [sends[index] ?? [], delivery?.ref.key_hash ?? 0];
    const isInOrder = (): boolean => !refused_keys.has(key_hash) && !(delivery && followsRefusedAck(delivery));
    // The sends of a message must not overtake those of an earlier message of its key.
    const fits = messages.length === 0 || (has_space && isInOrder() && waiting_sends.hasRoom(messages));
    if (fits && !refused_by_master.has(index)) {
      for (const message of messages) waiting_sends.add(message, now);
      return true;
    }
    if (key_hash !== 0) refused_keys.add(key_hash);
    if (hasFeature(now.level, 'follow_up_order') && delivery !== undefined) markRefused(group, delivery);
    if (hasFeature(now.level, 'freed_slots') && takesLimitedSlot(group, delivery)) freeSlots(group, delivery);
    refused.push(index);
    return false;
  };
  return { applied: settleLeases(group, command.settlement, 0, now, takeSends), refused };
}

/** Divides the messages of a request or a command among its acks. */
export function sendsOfEachAck(acks: Pick<AckWithSendsCommand, 'send_counts' | 'sends'>): ForwardedMessage[][] {
  let end = 0;
  return acks.send_counts.map((count) => {
    end += count;
    return acks.sends.slice(end - count, end);
  });
}

/** Whether an earlier message of the same key is in flight after its ack was refused. */
export function followsRefusedAck({ previous }: Delivery): boolean {
  for (let earlier = previous; earlier !== null; earlier = earlier.previous) if (earlier.is_ack_refused) return true;
  return false;
}

/** Whether a refusal of an ack must be replicated: a later message of its key has a lease, and could overtake it. */
export function needsRefusalMark(group: LeaseGroup, { id, lease }: RefusedAck): boolean {
  const delivery = group.unsettled.get(id);
  if (delivery?.lease !== lease || delivery.state !== DeliveryState.IN_FLIGHT) return false;
  // A message whose lease has expired keeps its number, and can still be acknowledged.
  return !delivery.is_ack_refused && (delivery.next?.lease ?? 0) !== 0;
}

/** Whether a message takes a slot that a limit of its group or its tenant withholds from other messages. */
export function takesLimitedSlot({ settings }: LeaseGroup, delivery: Delivery | undefined): delivery is Delivery {
  const has_limit = settings.concurrency > 0 || settings.tenant_concurrency > 0;
  return has_limit && delivery?.state === DeliveryState.IN_FLIGHT && !delivery.is_slot_freed;
}

/** The handler has ended, and only other messages can make room for its ack. The later ones of its key wait with it. */
function freeSlots({ unsettled }: LeaseGroup, first: Delivery): void {
  for (let each: Delivery | null = first; each?.state === DeliveryState.IN_FLIGHT; each = each.next) {
    // The refusal of an earlier ack has freed this one and all that follow it.
    if (each.is_slot_freed) return;
    unsettled.freeSlot(each);
  }
}

function markRefused(group: LeaseGroup, ack: RefusedAck): void {
  const delivery = group.unsettled.get(ack.id);
  if (delivery !== undefined && needsRefusalMark(group, ack)) delivery.is_ack_refused = true;
}

/** The commands of this feature. */
export const FORWARDING_COMMANDS = {
  ack_with_sends: (acks, { partition, partitions, group_id, now }) =>
    ackWithSends(waitingSendsOf(partition), partition.group(group_id), acks, now, partitions.hasSpaceAt(now.level)),
  forwarded({ target, through }, { partition }) {
    assert(target !== undefined, 'the command names a target');
    return waitingSendsOf(partition).removeThrough(target, through);
  },
  drop_sends: recorded<DropSendsCommand>((command, { partition }) => waitingSendsOf(partition).drop(command)),
} satisfies CommandTable;

/** Applies acks that carry messages. The messages of an ack become waiting sends exactly if the ack applies. */
import { assert } from '../../../../errors.js';
import type { AckWithSendsCommand, ForwardedMessage } from '../../../../protocol/messages.js';
import type { CommandContext } from '../leases/command.js';
import type { Delivery } from '../leases/delivery.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import { settleLeases } from '../leases/settle.js';
import type { WaitingSends } from './waiting_sends.js';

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
  const takeSends = (index: number, { ref: { key_hash } }: Delivery): boolean => {
    const messages = sends[index] ?? [];
    // The sends of a message must not overtake those of an earlier message of its key.
    const fits = messages.length === 0 || (has_space && !refused_keys.has(key_hash) && waiting_sends.hasRoom(messages));
    if (fits && !refused_by_master.has(index)) {
      for (const message of messages) waiting_sends.add(message, now);
      return true;
    }
    if (key_hash !== 0) refused_keys.add(key_hash);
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

/**
 * Determines which member sent a message. The connection gives the peer's replica number and incarnation (the random id
 * of its data folder), and the message gives the member ids of its sender and addressee. Both must agree with the
 * group's membership, so that a replica with a new disk is never mistaken for the member that it replaced.
 */

import type { Incarnation } from '../bootstrap/node_report.js';
import {
  membersOfReplica,
  memberWithIncarnation,
  NO_ID,
  replicaNumberOf,
  UNKNOWN_INCARNATION,
} from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { Member } from '../core/members_codec.js';
import type { GroupMessage, PeerMessage } from '../transport/codec.js';

/** The peer at the other end of a connection. */
export interface MessageSender {
  readonly replica: number;
  readonly incarnation: Incarnation;
  /** Whether this incarnation was one of the cluster's initial members. */
  readonly is_initial_member: boolean;
}

/** The receiving group's local view of its membership. */
export interface Receiver {
  /** This replica's member id, or NO_ID if it is not a member. */
  readonly self: number;
  readonly configurations: readonly Configuration[];
}

/** Returns the sender's member id, or null if the sender is invalid or the message is for another member. */
export function resolveSender(
  receiver: Receiver,
  { replica, incarnation, is_initial_member }: MessageSender,
  received: GroupMessage,
): number | null {
  const { configurations } = receiver;
  const newest = configurations.at(-1);
  if (newest === undefined || !isAddressedToSelf(receiver, received)) return null;
  const { from, message } = received;
  if (from === NO_ID) return isNonVoting(message) ? (memberWithIncarnation(incarnation, newest)?.id ?? null) : null;
  if (replicaNumberOf(from) !== replica) return null;
  // An unknown id belongs to a member that was just added or has been removed. The core handles both cases.
  const member = newestEntryOf(from, configurations);
  if (member === undefined) return from;
  return member.incarnation === incarnation || (member.incarnation === UNKNOWN_INCARNATION && is_initial_member)
    ? from
    : null;
}

function newestEntryOf(id: number, configurations: readonly Configuration[]): Member | undefined {
  let found: Member | undefined;
  for (const { members } of configurations) for (const member of members) if (member.id === id) found = member;
  return found;
}

/**
 * Whether the message is addressed to this member, or is safe to handle anyway because handling it casts no vote in
 * another member's name.
 */
function isAddressedToSelf({ self, configurations }: Receiver, { from, to, message }: GroupMessage): boolean {
  const { type } = message;
  // A peer with an outdated membership addresses the member that this replica has replaced. That peer still needs a
  // reply, to learn of its own removal or to fetch chosen values.
  const is_request = type === 'pre_vote' || type === 'fetch' || type === 'snapshot_fetch';
  if (self !== NO_ID) return to === self || (is_request && replicaNumberOf(to) === replicaNumberOf(self));
  // Without a leader, a joining replica fetches from the replicas that it knows, which may all have been removed.
  // It can then fetch from the unknown sender of a pre-vote. It never grants that pre-vote.
  if (type === 'pre_vote') {
    return configurations.every((each) => membersOfReplica(each, replicaNumberOf(from)).length === 0);
  }
  const chosen = type === 'learn' || type === 'snapshot_offer' || type === 'snapshot_part';
  return chosen || type === 'accept' || type === 'heartbeat';
}

/** Whether a replica without a member id may send this message: nothing in it can count as a vote. */
function isNonVoting(message: PeerMessage): boolean {
  const { type } = message;
  return type === 'fetch' || type === 'snapshot_fetch' || (type === 'heartbeat_reply' && !message.granted);
}

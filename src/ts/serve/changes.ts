/**
 * Decides the changes of a member list. At most one node is `joining` or `leaving` at a time: if two Paxos groups
 * admitted two nodes in different orders, each node would wait for the other one's vote.
 */
import { randomBytes } from 'node:crypto';
import { REPLICAS_MAX } from '../paxos/core/member_ids.js';
import {
  type ChangeRefusal,
  canonicalNodeAddress,
  type ListedMember,
  listOfAddresses,
  type MemberChange,
  type MemberList,
  type MemberListReply,
} from '../protocol/member_list.js';

/** Whether a node is running, votes and has caught up. */
export type IsReady = (member: ListedMember) => boolean;

/** Returns the list of a new cluster. */
export function initialList(addresses: readonly string[]): MemberList {
  return listOfAddresses(randomBytes(8).toString('hex'), addresses);
}

/** The node that the Paxos groups are admitting or removing, if any. */
export function changingMember({ members }: MemberList): ListedMember | undefined {
  return members.find(({ state }) => state === 'joining' || state === 'leaving');
}

/** Returns the next version of a list, in which a member is changed, or is dropped if `change` is null. */
export function withMember(list: MemberList, { id }: ListedMember, change: Partial<ListedMember> | null): MemberList {
  const members = list.members.flatMap((member) => {
    if (member.id !== id) return [member];
    return change === null ? [] : [{ ...member, ...change }];
  });
  return { ...list, version: list.version + 1, members };
}

/** Returns the list after an operator's change, the same list if the change has been made before, or a refusal. */
export function applyChange(list: MemberList, change: MemberChange, isReady: IsReady): MemberList | ChangeRefusal {
  const address = canonicalNodeAddress(String(change.address));
  if (address === null) return invalidAddress(change.address);
  switch (change.action) {
    case 'add':
      return add(list, address, isReady);
    case 'remove':
      return remove(list, address, isReady);
    case 'replace': {
      const by = canonicalNodeAddress(String(change.by));
      return by === null ? invalidAddress(change.by) : replace(list, address, by, isReady);
    }
    default:
      return { code: 'invalid_argument', detail: 'the action must be add, replace or remove' };
  }
}

/** Returns the address that a change brings into the list. Returns null for a removal or a malformed address. */
export function newAddressOf(change: MemberChange): string | null {
  if (change.action === 'remove') return null;
  return canonicalNodeAddress(String(change.action === 'replace' ? change.by : change.address));
}

/** Refuses a new address that reaches a node which stays on the list. `reply` is the answer from that address. */
export function checkNewAddress(
  list: MemberList,
  change: MemberChange,
  reply: MemberListReply | null,
): ChangeRefusal | null {
  const address = newAddressOf(change);
  if (address === null || find(list, address) !== undefined || reply?.list?.cluster !== list.cluster) return null;
  const member = list.members.find((listed) => listed.address === reply.self);
  if (member === undefined || member.address === canonicalNodeAddress(String(change.address))) return null;
  return refused(`${address} is another address of the member ${member.address}: give the address of a new node`);
}

function add(list: MemberList, address: string, isReady: IsReady): MemberList | ChangeRefusal {
  const { members } = list;
  const existing = find(list, address);
  if (existing !== undefined) return existing.state === 'leaving' ? inProgress(existing) : list;
  if (members.some((member) => member.address === '')) {
    return refused('this node has no peer port: restart it with --self HOST:PORT, then add the new node');
  }
  const id = list.last_id + 1;
  // Rotating through the numbers delays their reuse, which an outdated node could mistake for the former member.
  const replica = Array.from({ length: REPLICAS_MAX }, (_, step) => ((id - 1 + step) % REPLICAS_MAX) + 1).find(
    (number) => members.every((member) => member.replica !== number),
  );
  if (replica === undefined) return refused(`a store has at most ${REPLICAS_MAX} nodes`);
  const voters = members.filter(({ state }) => state === 'member');
  // The new node counts towards the quorum before it votes.
  if (voters.length > 1 && !isMajority(voters.filter(isReady).length, voters.length + 1)) {
    return noMajority(`adding ${address}`, voters, isReady);
  }
  const added: ListedMember = { id, replica, address, state: 'added' };
  return { ...list, version: list.version + 1, last_id: id, members: [...members, added] };
}

function remove(list: MemberList, address: string, isReady: IsReady): MemberList | ChangeRefusal {
  const member = find(list, address);
  if (member === undefined) return notFound(list, address);
  if (member.state === 'added') return withMember(list, member, null);
  if (member.state === 'leaving') return list;
  if (member.state === 'member') {
    const changing = changingMember(list);
    if (changing !== undefined) return inProgress(changing);
    const voters = list.members.filter(({ state }) => state === 'member');
    if (voters.length === 1) return refused(`${address} is the only node that holds the data`);
    // Two voters have no majority without each other, so the leaving one takes part in its own removal.
    const needed = voters.length === 2 ? voters : voters.filter((voter) => voter !== member);
    if (!isMajority(needed.filter(isReady).length, voters.length)) {
      return noMajority(`removing ${address}`, needed, isReady);
    }
  }
  return withMember(list, member, { state: 'leaving' });
}

/** The new node takes over the replica number, and the Paxos groups treat it like a node that has lost its disk. */
function replace(list: MemberList, address: string, by: string, isReady: IsReady): MemberList | ChangeRefusal {
  const member = find(list, address);
  if (member === undefined) return find(list, by)?.replaced === address ? list : notFound(list, address);
  if (find(list, by) !== undefined) {
    return refused(`${by} is already a member; a node that has lost its data rejoins under its address by itself`);
  }
  if (member.state !== 'added') {
    // A leaving node is ready, but some Paxos groups may no longer count its vote.
    const leaving = list.members.find(({ state }) => state === 'leaving');
    if (leaving !== undefined) return inProgress(leaving);
    const voters = list.members.filter(({ state }) => state !== 'added');
    if (voters.length <= 2) {
      return refused(`a cluster of one or two nodes has no majority without ${address}: add ${by}, then remove it`);
    }
    const others = voters.filter((voter) => voter !== member);
    if (!isMajority(others.filter(isReady).length, voters.length)) {
      return noMajority(`replacing ${address}`, others, isReady);
    }
  }
  return withMember(list, member, { address: by, replaced: address });
}

function find({ members }: MemberList, address: string): ListedMember | undefined {
  return members.find((member) => member.address === address);
}

function isMajority(count: number, voters: number): boolean {
  return 2 * count > voters;
}

/** The refusal of a change that conflicts with the state of the cluster. */
export function refused(detail: string): ChangeRefusal {
  return { code: 'conflict', detail };
}

function inProgress({ address, state }: ListedMember): ChangeRefusal {
  return refused(`${address} is still ${state}: wait until \`phxqueue cluster members\` no longer shows that`);
}

function noMajority(change: string, needed: readonly ListedMember[], isReady: IsReady): ChangeRefusal {
  const missing = needed.filter((member) => !isReady(member)).map(({ address }) => address);
  return refused(`${change} would lose the majority: first start, replace or remove ${missing.join(', ')} (not ready)`);
}

function notFound({ members }: MemberList, address: string): ChangeRefusal {
  const listed = members.map((member) => member.address || 'a single node without a peer address').join(', ');
  return { code: 'not_found', detail: `${address} is not a member; the cluster has ${listed}` };
}

/** The refusal of a malformed address. */
export function invalidAddress(text: unknown): ChangeRefusal {
  const detail = `${JSON.stringify(text)} is not the peer address of a node, such as db4:7401`;
  return { code: 'invalid_argument', detail };
}

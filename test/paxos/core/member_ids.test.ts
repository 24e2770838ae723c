/**
 * Tests member ids, and the check of a message's sender. A replica number is a position in the configured address list.
 * A replica that loses its data gets a new incarnation (a random id of its data), and rejoins under a new member id.
 * That new member is the successor of the old one.
 */
import test from 'ava';
import { MEMBER_ID_MAX, NO_BALLOT, nextBallot } from '../../../src/ts/paxos/core/ballot.js';
import {
  checkReplicaCount,
  joinProgressOf,
  NO_ID,
  nextFreeId,
  REPLICAS_MAX,
  replicaNumberOf,
} from '../../../src/ts/paxos/core/member_ids.js';
import type { Configuration } from '../../../src/ts/paxos/core/members.js';
import type { Message } from '../../../src/ts/paxos/core/types.js';
import { type MessageSender, resolveSender } from '../../../src/ts/paxos/driver/sender_check.js';
import type { GroupMessage } from '../../../src/ts/paxos/transport/codec.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';
import { reportOf } from '../transport/sockets.js';

const INCARNATION = reportOf(7).incarnation;
const OTHER = reportOf(8).incarnation;
const NEW_ID = 3 + REPLICAS_MAX;

/** The initial configuration after replica 3 has rejoined as a new member. */
const REPLACED: Configuration = {
  chosen_at: 5,
  from: 69,
  next_id: NEW_ID + 1,
  members: INITIAL_CONFIGURATION.members.map((member) =>
    member.id === 3 ? { ...member, id: NEW_ID, incarnation: INCARNATION } : member,
  ),
};

const fetch: Message = { type: 'fetch', from: 1, through: 2 };
const heartbeat: Message = {
  type: 'heartbeat',
  ballot: nextBallot(NO_BALLOT, 2),
  chosen_through: 0,
  applied_through: 0,
  sent_at_ms: 1,
  lease_ms: 1,
};

function messageOf(from: number, to: number, message: Message = fetch): GroupMessage {
  return { group: 0, from, to, message };
}

function resolve(configuration: Configuration, sender: MessageSender, message: GroupMessage, self = 1): number | null {
  return resolveSender({ self, configurations: [INITIAL_CONFIGURATION, configuration] }, sender, message);
}

test('member ids map back to their replica number, ascend, and run out at the maximum', (t) => {
  for (const replica of [1, 3, REPLICAS_MAX]) {
    let configuration = INITIAL_CONFIGURATION;
    for (let generation = 0; generation < 5; generation += 1) {
      const id = nextFreeId(replica, configuration) ?? 0;
      t.true(id >= configuration.next_id);
      t.is(replicaNumberOf(id), replica);
      configuration = { ...configuration, next_id: id + 1 };
    }
  }
  t.is(nextFreeId(1, { ...INITIAL_CONFIGURATION, next_id: MEMBER_ID_MAX + 1 }), null);
  for (const { id } of INITIAL_CONFIGURATION.members)
    t.is(replicaNumberOf(id), id, 'the id of an initial member is its replica number');
  t.throws(() => checkReplicaCount(REPLICAS_MAX + 1), { code: 'CONFIG' });
});

test('accepts an initial member and its successor only under their own ids', (t) => {
  const initial_member = { replica: 3, incarnation: OTHER, is_initial_member: true };
  const successor = { replica: 3, incarnation: INCARNATION, is_initial_member: false };
  t.is(resolve(INITIAL_CONFIGURATION, initial_member, messageOf(3, 1)), 3);
  t.is(resolve(REPLACED, successor, messageOf(NEW_ID, 1)), NEW_ID);
  t.is(
    resolve(INITIAL_CONFIGURATION, successor, messageOf(3, 1)),
    null,
    'a successor cannot use the id of its predecessor',
  );
  t.is(resolve(REPLACED, initial_member, messageOf(NEW_ID, 1)), null);
  t.is(
    resolve(REPLACED, { ...successor, replica: 2 }, messageOf(NEW_ID, 1)),
    null,
    'an id is valid only for its replica number',
  );
});

test('accepts a new member that is not known yet under the id that it sends', (t) => {
  const successor = { replica: 3, incarnation: INCARNATION, is_initial_member: false };
  t.is(resolve(INITIAL_CONFIGURATION, successor, messageOf(NEW_ID, 1)), NEW_ID);
});

test('a replica without an id may fetch and report its progress, but may not vote', (t) => {
  const learner = { replica: 3, incarnation: INCARNATION, is_initial_member: false };
  t.is(resolve(REPLACED, learner, messageOf(NO_ID, 1)), NEW_ID);
  t.is(
    resolve(INITIAL_CONFIGURATION, learner, messageOf(NO_ID, 1)),
    null,
    'no configuration lists its incarnation yet',
  );
  // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
  const reply = { type: 'heartbeat_reply', ballot: NO_BALLOT, sent_at_ms: 1, instance: 0, chain: 0 } as const;
  t.is(resolve(REPLACED, learner, messageOf(NO_ID, 1, { ...reply, granted: false })), NEW_ID);
  t.is(resolve(REPLACED, learner, messageOf(NO_ID, 1, { ...reply, granted: true })), null);
  t.is(resolve(REPLACED, learner, messageOf(NO_ID, 1, { type: 'accepted', ballot: NO_BALLOT, instances: [1] })), null);
});

test('drops a message that is addressed to another member', (t) => {
  const leader = { replica: 2, incarnation: OTHER, is_initial_member: true };
  t.is(resolve(REPLACED, leader, messageOf(2, 3, { type: 'removed' }), NEW_ID), null);
  t.is(resolve(REPLACED, leader, messageOf(2, NEW_ID, { type: 'removed' }), NEW_ID), 2);
  t.is(resolve(REPLACED, leader, messageOf(2, 3, { type: 'removed' }), NO_ID), null);
  t.is(
    resolve(REPLACED, leader, messageOf(2, 3, heartbeat), NO_ID),
    2,
    'a replica without an id still receives heartbeats',
  );
});

test('a replica without an id receives a pre-vote only from a replica that its membership lacks', (t) => {
  const ask = { type: 'pre_vote', round: 1, chosen_through: 70 } as const;
  const known = { replica: 2, incarnation: OTHER, is_initial_member: true };
  const unknown = { replica: 5, incarnation: OTHER, is_initial_member: false };
  t.is(resolve(REPLACED, unknown, messageOf(5, NEW_ID, ask), NO_ID), 5);
  t.is(resolve(REPLACED, known, messageOf(2, NEW_ID, ask), NO_ID), null);
  t.is(resolve(REPLACED, unknown, messageOf(NO_ID, NEW_ID, ask), NO_ID), null, 'a candidate needs an id');
  t.is(resolve(REPLACED, unknown, messageOf(5, NEW_ID, { type: 'removed' }), NO_ID), null);
});

test("of the messages addressed to a member's predecessor, accepts only pre-votes and fetches", (t) => {
  const initial_member = { replica: 1, incarnation: OTHER, is_initial_member: true };
  const ask = { type: 'pre_vote', round: 1, chosen_through: 0 } as const;
  t.is(resolve(REPLACED, initial_member, messageOf(1, 3, ask), NEW_ID), 1);
  t.is(resolve(REPLACED, initial_member, messageOf(1, 3, { type: 'fetch', from: 1, through: 9 }), NEW_ID), 1);
  t.is(
    resolve(
      REPLACED,
      initial_member,
      messageOf(1, 3, { type: 'prepare', chosen_through: 0, ballot: nextBallot(NO_BALLOT, 1) }),
      NEW_ID,
    ),
    null,
  );
  t.is(
    resolve(REPLACED, initial_member, messageOf(1, 2, ask), NEW_ID),
    null,
    'the message is for another replica number',
  );
});

test('the highest member id and the highest number of replicas can be used', (t) => {
  t.is(nextFreeId(replicaNumberOf(MEMBER_ID_MAX), { ...INITIAL_CONFIGURATION, next_id: MEMBER_ID_MAX }), MEMBER_ID_MAX);
  t.notThrows(() => checkReplicaCount(REPLICAS_MAX));
});

test('only a voter with the same replica number is the predecessor of a joining replica', (t) => {
  const hasPredecessor = (members: Configuration['members']): boolean =>
    joinProgressOf(OTHER, 3, [{ configurations: [{ ...REPLACED, members }] }]).has_predecessor;
  const { members } = REPLACED;
  t.true(hasPredecessor(members));
  t.false(hasPredecessor(members.filter(({ id }) => id !== NEW_ID)));
  t.false(hasPredecessor(members.map((member) => (member.id === NEW_ID ? { ...member, role: 'learner' } : member))));
});

import test from 'ava';
import { ballotFrom, NO_BALLOT, replicaOf } from '../../../src/ts/paxos/core/ballot.js';
import { acceptAt, ballotOf, emptyOf, entryAt, heartbeatAt, Probe } from './probe.js';
import { scriptWithLeader } from './trace.js';

const next = ballotOf(1, 3);

function nonVoting(): Probe {
  const probe = new Probe();
  probe.step({ type: 'voting', allowed: false });
  return probe;
}

test('a non-voting replica promises, accepts and grants nothing, and does not campaign', (t) => {
  const probe = nonVoting();
  probe.receive(2, { type: 'pre_vote', round: 1, chosen_through: 0 });
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 2)) });
  probe.receive(3, acceptAt(next, 1, 'a'));
  probe.receive(3, heartbeatAt(next, 0));
  probe.receive(3, { type: 'take_over', ballot: ballotFrom(next) });
  probe.sync();
  t.is(probe.group.leader, 3);
  probe.pass(2_000);
  t.is(probe.group.leader, null, 'the leader has been silent for too long');
  t.deepEqual(probe.written, []);
  t.is(probe.take('pre_vote_reply')[0]?.granted, false);
  t.is(probe.take('heartbeat_reply')[0]?.granted, false);
  t.deepEqual([...probe.take('promise'), ...probe.take('accepted'), ...probe.take('pre_vote')], []);
  t.is(probe.group.role, 'follower');
});

test('a non-voting replica fetches the values that the leader announces as chosen', (t) => {
  const probe = nonVoting();
  probe.receive(3, acceptAt(next, 2, 'b', 1));
  probe.pass(60);
  t.deepEqual(
    probe.take('fetch').map(({ from, through }) => [from, through]),
    [[1, 1]],
  );
  probe.receive(3, { type: 'learn', entries: [entryAt(1, next, 'a')] });
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['a'] }]);
});

test('sends no replies for writes that were in flight when voting was disabled', (t) => {
  const probe = new Probe();
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 2)) });
  probe.receive(2, acceptAt(ballotOf(1, 2), 1, 'a'));
  probe.receive(2, heartbeatAt(ballotOf(1, 2), 0));
  probe.step({ type: 'voting', allowed: false });
  probe.sync();
  t.deepEqual([...probe.take('promise'), ...probe.take('accepted'), ...probe.take('heartbeat_reply')], []);
});

test('a leader steps down when voting is disabled', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.grant();
  t.true(probe.master);
  probe.step({ type: 'voting', allowed: false });
  t.false(probe.master);
  t.is(probe.group.role, 'follower');
});

test('votes again once voting is enabled', (t) => {
  const probe = nonVoting();
  probe.step({ type: 'voting', allowed: true });
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 2)) });
  probe.sync();
  t.is(probe.take('promise').length, 1);
  t.true(probe.group.ballot > NO_BALLOT);
});

test('a non-voting replica can change its member id, and then votes under the new id', (t) => {
  const probe = nonVoting();
  probe.step({ type: 'set_member_id', self: 0 });
  t.is(probe.group.self, 0);
  probe.receive(3, heartbeatAt(next, 0));
  t.is(probe.take('heartbeat_reply')[0]?.granted, false);
  probe.step({ type: 'set_member_id', self: 2 });
  probe.step({ type: 'voting', allowed: true });
  probe.pass(450);
  const round = probe.take('pre_vote').at(-1)?.round ?? 0;
  probe.receive(1, { type: 'pre_vote_reply', round, granted: true, promised: NO_BALLOT });
  probe.sync();
  t.deepEqual([...new Set(probe.take('prepare').map(({ ballot }) => replicaOf(ballot)))], [2]);
});

test('a voting replica cannot change its member id', (t) => {
  const probe = new Probe();
  t.throws(() => probe.step({ type: 'set_member_id', self: 2 }), {
    message: /only a non-voting follower can change its member id/,
  });
});

test('a leader keeps leading when it is told again that it may vote', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.step({ type: 'voting', allowed: true });
  t.is(probe.group.role, 'leader');
});

test('a non-voting replica follows its leader again after a silence', (t) => {
  const probe = nonVoting();
  probe.receive(3, heartbeatAt(next, 0));
  probe.pass(500);
  t.is(probe.group.leader, null);
  probe.receive(3, heartbeatAt(next, 0));
  t.is(probe.group.leader, 3);
});

test('a late heartbeat of an earlier leader changes neither whom a non-voting replica follows nor whom it asks', (t) => {
  const probe = nonVoting();
  probe.receive(3, heartbeatAt(next, 2));
  probe.receive(2, heartbeatAt(ballotOf(1, 2), 3));
  t.is(probe.group.leader, 3);
  probe.pass(60);
  t.deepEqual(probe.askedToFetch(), [3]);
});

test('the reply of a non-voting replica to a heartbeat names no length of a grant', (t) => {
  const probe = nonVoting();
  probe.receive(3, heartbeatAt(next, 0));
  t.deepEqual(probe.take('heartbeat_reply'), [
    { type: 'heartbeat_reply', ballot: ballotFrom(next), sent_at_ms: 0, granted: false, instance: 0, chain: 0 },
  ]);
});

test('a non-voting replica that is in no configuration fetches values, and asks for no vote', (t) => {
  const probe = new Probe({}, emptyOf(2, 3));
  probe.step({ type: 'voting', allowed: false });
  probe.pass(100);
  t.deepEqual(probe.askedToFetch(), [2]);
  t.deepEqual(probe.take('pre_vote'), []);
});

const PRE_VOTE_AHEAD = { type: 'pre_vote', round: 1, chosen_through: 70 } as const;

test('a new member without a leader fetches from an unknown peer whose pre-vote shows more chosen values', (t) => {
  for (const allowed of [true, false]) {
    const probe = new Probe({}, emptyOf(2));
    probe.step({ type: 'voting', allowed });
    probe.receive(5, { ...PRE_VOTE_AHEAD, chosen_through: 0 });
    t.deepEqual(probe.askedToFetch(), [], 'the peer has nothing more');
    probe.receive(5, PRE_VOTE_AHEAD);
    t.deepEqual(probe.askedToFetch(), [5]);
  }
});

test('a pre-vote from slightly ahead makes a replica fetch only if it has no leader and cannot campaign', (t) => {
  const [voter, follower, leaderless] = [new Probe(), nonVoting(), nonVoting()];
  follower.receive(3, heartbeatAt(next, 0));
  const asked = [voter, follower, leaderless].map((probe) => {
    probe.receive(2, PRE_VOTE_AHEAD);
    return probe.askedToFetch();
  });
  t.deepEqual(asked, [[], [], [2]]);
});

test('a voter without a leader fetches from a peer that is too far ahead to vote for it', (t) => {
  const voter = new Probe({ candidate_lag_max: 20 });
  // A removed peer sends round 0, and never campaigns.
  voter.receive(2, { type: 'pre_vote', round: 0, chosen_through: 20 });
  t.deepEqual(voter.askedToFetch(), []);
  voter.receive(2, { type: 'pre_vote', round: 0, chosen_through: 21 });
  t.deepEqual(voter.askedToFetch(), [2]);
});

test('a voter that is far behind is elected with the vote of a peer that may not lead', (t) => {
  const script = scriptWithLeader({ candidate_lag_max: 2 });
  const values = ['a', 'b', 'c', 'd', 'e'];
  script.crash(3);
  for (const value of values) {
    script.propose(1, value);
    script.pass(100);
  }
  script.mayLead(2, false);
  script.crash(1);
  script.start(3);
  script.pass(5_000);
  t.true(script.isMaster(3));
  t.deepEqual(script.applied(3), values);
});

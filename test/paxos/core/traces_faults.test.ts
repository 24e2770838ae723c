/**
 * Disk, clock and network faults, compared with the text traces in test/paxos/traces. `npm run traces` rewrites those.
 */
import test from 'ava';
import { memberOf } from './probe.js';
import { Script } from './script.js';
import { compare, scriptWithLeader } from './trace.js';

test('a follower that reads a corrupt value from its disk stops', (t) => {
  const script = scriptWithLeader();
  script.propose(1, 'a');
  script.pass(100);
  script.propose(1, 'b');
  script.pass(100);
  script.crash(3);
  script.corrupt(3);
  script.start(3);
  script.say('3 has read a corrupt value');
  script.pass(600);
  t.is(script.role(3), 'dead');
  t.true(script.isMaster(1));
  compare(t, 'follower_diverges', script);
});

test('a leader that diverges from the majority stops, and the others elect a new one', (t) => {
  const script = scriptWithLeader();
  script.propose(1, 'a');
  script.pass(100);
  script.propose(1, 'b');
  script.pass(100);
  script.say('1 reads a corrupt value, and is elected again');
  for (const id of [1, 2, 3]) script.crash(id);
  script.corrupt(1);
  for (const id of [1, 2, 3]) script.start(id);
  script.lose(({ from, message }) => from !== 1 && message.type === 'pre_vote');
  script.pass(800);
  script.heal();
  script.pass(1_200);
  t.is(script.role(1), 'dead');
  t.true(script.isMaster(2) || script.isMaster(3));
  compare(t, 'leader_diverges', script);
});

test("a replica resumes from a peer's snapshot without a restart", (t) => {
  const script = scriptWithLeader();
  script.isolate(3);
  for (const text of ['a', 'b', 'c']) script.propose(1, text);
  script.pass(100);
  for (const id of [1, 2]) script.checkpoint(id);
  script.propose(1, 'd');
  script.pass(100);
  script.say('3 is back, and its peers have trimmed the values that it needs');
  script.heal();
  script.pass(400);
  script.propose(1, 'e');
  script.pass(100);
  t.deepEqual(script.applied(3), ['a', 'b', 'c', 'd', 'e']);
  compare(t, 'snapshot_jump', script);
});

test('a replica restarts from a snapshot with an empty log', (t) => {
  const script = scriptWithLeader();
  script.isolate(3);
  for (const text of ['a', 'b', 'c']) script.propose(1, text);
  script.pass(100);
  script.checkpoint(1);
  script.heal();
  script.lose(({ message }) => message.type === 'accept');
  script.pass(300);
  script.say('3 has a snapshot through instance 3 and no log');
  script.crash(3);
  script.start(3);
  script.heal();
  script.propose(1, 'd');
  script.pass(500);
  t.deepEqual(script.applied(3), ['a', 'b', 'c', 'd']);
  compare(t, 'snapshot_above_the_log', script);
});

test('an interrupted snapshot transfer is repeated after a restart', (t) => {
  const script = scriptWithLeader();
  script.isolate(3);
  for (const text of ['a', 'b']) script.propose(1, text);
  script.pass(100);
  script.checkpoint(1);
  script.loseSnapshots(true);
  script.heal();
  script.pass(300);
  script.say('3 restarts without any part of the snapshot');
  script.crash(3);
  script.start(3);
  script.loseSnapshots(false);
  script.pass(1_200);
  t.deepEqual(script.applied(3), ['a', 'b']);
  compare(t, 'snapshot_interrupted', script);
});

test('a non-voting replica follows the leader but does not count in an election', (t) => {
  const script = scriptWithLeader();
  script.voting(3, false);
  script.propose(1, 'a');
  script.pass(200);
  t.deepEqual(script.applied(3), ['a']);
  script.say('1 is gone: 2 alone is not a majority');
  script.crash(1);
  script.pass(1_200);
  t.false(script.isMaster(2));
  script.say('3 gets its vote');
  script.voting(3, true);
  script.pass(1_000);
  t.true(script.isMaster(2) || script.isMaster(3));
  compare(t, 'vote_withheld', script);
});

test('a replica that lost its disk follows without a vote, then rejoins as a new member', (t) => {
  const script = scriptWithLeader();
  script.hideNoops();
  script.propose(1, 'a');
  script.pass(100);
  script.crash(3);
  script.wipe(3);
  script.start(3);
  script.say('3 has lost its disk: it follows without a vote');
  script.pass(300);
  t.deepEqual(script.applied(3), ['a']);
  script.say('it rejoins as member 4');
  script.crash(3);
  script.join(4);
  script.change(1, { type: 'add_learner', member: memberOf(4) });
  script.pass(300);
  script.change(1, { type: 'replace', id: 3, by: memberOf(4) });
  script.pass(300);
  script.crash(2);
  script.propose(1, 'b');
  script.pass(100);
  t.deepEqual(script.applied(4), ['a', 'b'], '1 and 4 are a majority');
  compare(t, 'disk_lost', script);
});

test('a clock jump invalidates the lease until it is renewed', (t) => {
  const script = scriptWithLeader();
  t.true(script.isMaster(1));
  script.jumpClock(1);
  t.false(script.isMaster(1));
  script.pass(40);
  t.true(script.isMaster(1), 'the next heartbeat renews the lease');
  compare(t, 'clock_jump', script);
});

test('a late lease grant does not shorten the lease', (t) => {
  const script = scriptWithLeader();
  script.pass(200);
  const late = script.lastReply(2);
  script.pass(200);
  script.lose(({ message }) => message.type === 'heartbeat_reply');
  script.deliver(2, 1, late, true);
  script.pass(220);
  t.true(script.isMaster(1), 'the newer grants still count');
  script.pass(160);
  t.false(script.isMaster(1));
  compare(t, 'late_grant', script);
});

test('a paused master loses its lease', (t) => {
  const script = scriptWithLeader();
  script.pause(1);
  script.pass(200);
  t.true(script.isMaster(1), 'its lease is still valid');
  script.pass(640);
  t.false(script.isMaster(1), 'the lease expires even though the replica took no step');
  t.true(script.isMaster(2) || script.isMaster(3));
  script.resume(1);
  script.pass(100);
  t.is(script.role(1), 'follower');
  compare(t, 'paused_master', script);
});

test('competing candidates do not block each other for long', (t) => {
  const script = new Script();
  script.say('2 and 3 have their pre-votes, from 1 and from each other, before either prepares');
  script.hold(({ message }) => message.type === 'prepare');
  script.pass(100);
  script.release();
  script.pass(1_400);
  t.is([1, 2, 3].filter((id) => script.isMaster(id)).length, 1);
  compare(t, 'duelling', script);
});

test('a replica that was cut off does not depose the leader when it is back', (t) => {
  const script = scriptWithLeader();
  script.isolate(3);
  script.pass(2_000);
  script.say('3 is back');
  script.heal();
  script.pass(300);
  t.true(script.isMaster(1));
  compare(t, 'returning_replica', script);
});

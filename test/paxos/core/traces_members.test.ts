/**
 * Membership changes, compared with the text traces in test/paxos/traces. `npm run traces` rewrites those. The traces
 * omit the no-ops that fill the instances until a change takes effect.
 */
import test from 'ava';
import { memberOf } from './probe.js';
import type { Script } from './script.js';
import { compare, scriptWithLeader } from './trace.js';

/** Replica 1 leads 2 and 3. Replica 4 runs with an empty disk and is not a member yet. */
function withSpareReplica(): Script {
  const script = scriptWithLeader();
  script.hideNoops();
  script.join(4);
  return script;
}

/** Replica 1 leads voters 2 and 3, and learner 4. */
function withLearner(): Script {
  const script = withSpareReplica();
  script.change(1, { type: 'add_learner', member: memberOf(4) });
  script.pass(400);
  return script;
}

test('a learner is added and follows', (t) => {
  const script = withSpareReplica();
  script.propose(1, 'a');
  script.settle();
  script.say('4 becomes a learner');
  script.change(1, { type: 'add_learner', member: memberOf(4) });
  script.pass(400);
  script.propose(1, 'b');
  script.pass(100);
  t.deepEqual(script.applied(4), ['a', 'b']);
  compare(t, 'learner_added', script);
});

test("the leader obtains a promoted learner's promise before it counts its acceptances", (t) => {
  const script = withLearner();
  script.say('4 gets a vote');
  script.change(1, { type: 'promote', id: 4 });
  script.pass(400);
  script.say('1 and 4 cannot choose a value, but 1, 2 and 4 can');
  script.lose(({ from, to }) => [from, to].some((id) => id === 2 || id === 3));
  script.propose(1, 'a');
  script.settle();
  t.deepEqual(script.applied(1), []);
  script.lose(({ from, to }) => from === 3 || to === 3);
  script.pass(300);
  t.deepEqual(script.applied(1), ['a']);
  compare(t, 'learner_promoted', script);
});

test('a replica is replaced under load', (t) => {
  const script = withLearner();
  script.say('4 replaces 3');
  script.propose(1, 'a');
  script.change(1, { type: 'replace', id: 3, by: memberOf(4) });
  script.propose(1, 'b');
  script.settle();
  script.propose(1, 'c');
  script.pass(400);
  script.say('3 learns of its removal when it sends a pre-vote');
  script.pass(800);
  script.crash(3);
  script.propose(1, 'd');
  script.pass(100);
  t.deepEqual(script.applied(4), ['a', 'b', 'c', 'd']);
  t.true(script.isMaster(1));
  compare(t, 'replace_loaded', script);
});

test('a removed leader completes the change, then transfers the leadership', (t) => {
  const script = scriptWithLeader();
  script.hideNoops();
  script.say('1 removes itself');
  script.change(1, { type: 'remove', id: 1 });
  script.pass(200);
  t.true(script.isMaster(2));
  script.propose(2, 'a');
  script.pass(1_000);
  script.say('1 is shut down');
  script.crash(1);
  script.propose(2, 'b');
  script.settle();
  t.deepEqual(script.applied(2), ['a', 'b']);
  compare(t, 'leader_removed', script);
});

test('a follower is removed', (t) => {
  const script = scriptWithLeader();
  script.hideNoops();
  script.change(1, { type: 'remove', id: 3 });
  script.pass(1_000);
  t.true(script.isMaster(1));
  compare(t, 'follower_removed', script);
});

test('refuses the second of two concurrent changes', (t) => {
  const script = withSpareReplica();
  script.change(1, { type: 'add_learner', member: memberOf(4) });
  script.change(1, { type: 'remove', id: 3 });
  script.settle();
  script.say('the first change is chosen; the next request names an unknown member');
  script.pass(20);
  script.change(1, { type: 'remove', id: 9 });
  script.pass(300);
  t.true(script.isMaster(1));
  compare(t, 'two_changes', script);
});

test('the group recovers if the leader dies during a membership change', (t) => {
  const script = withLearner();
  script.say('1 proposes the change and dies before it learns the outcome');
  script.lose(({ from, message }) => from === 1 && message.type !== 'accept');
  script.hold(({ from, to, message }) => from !== 1 && to === 1 && message.type !== 'accepted');
  script.change(1, { type: 'replace', id: 3, by: memberOf(4) });
  script.propose(1, 'a');
  script.crash(1);
  script.heal();
  script.release();
  script.say('the next leader needs majorities of 1 2 3 and of 1 2 4');
  script.pass(1_500);
  const leader = [2, 3, 4].find((id) => script.isMaster(id)) ?? 0;
  t.not(leader, 0);
  script.propose(leader, 'b');
  script.pass(100);
  t.deepEqual(script.applied(4), script.applied(2));
  compare(t, 'leader_dies_in_change', script);
});

test('a former leader that was replaced while cut off neither serves nor is elected', (t) => {
  const script = withLearner();
  script.say('1 is cut off; the next leader replaces it with 4');
  script.isolate(1);
  script.pass(1_000);
  const leader = script.isMaster(2) ? 2 : 3;
  script.change(leader, { type: 'replace', id: 1, by: memberOf(4) });
  script.pass(400);
  script.propose(leader, 'a');
  script.settle();
  t.true(script.isMaster(leader));
  script.say('1 is back');
  script.heal();
  script.pass(1_200);
  t.true(script.isMaster(leader));
  t.false(script.isMaster(1));
  compare(t, 'old_leader_returns', script);
});

/**
 * Protocol scenarios, compared with the text traces in test/paxos/traces. `npm run traces` rewrites those; review the
 * diff.
 */
import test from 'ava';
import { Script } from './script.js';
import { compare, scriptWithLeader } from './trace.js';

test('elects a leader, which accepts a proposal that a follower refuses', (t) => {
  const script = scriptWithLeader();
  t.true(script.isMaster(1));
  script.say('a proposal at the leader');
  script.propose(1, 'a');
  script.settle();
  t.deepEqual(script.applied(1), ['a']);
  script.say('a proposal at a follower');
  script.propose(2, 'b');
  script.settle();
  compare(t, 'election', script);
});

test('pipelines instances, and batches proposals while window_max instances are in flight', (t) => {
  const script = new Script({ window_max: 2 });
  script.lose(({ from, message }) => from !== 1 && message.type === 'pre_vote');
  script.pass(120);
  script.heal();
  script.say('five proposals, a window of two instances');
  for (const text of ['a', 'b', 'c', 'd', 'e']) script.propose(1, text);
  script.settle();
  t.deepEqual(script.applied(1), ['a', 'b', 'c', 'd', 'e']);
  compare(t, 'pipeline', script);
});

test('neither counts nor applies a value before it is durable', (t) => {
  const script = scriptWithLeader();
  script.say('the disks of 1 and 2 hang');
  script.holdDisk(1);
  script.holdDisk(2);
  script.propose(1, 'a');
  script.settle();
  t.deepEqual(script.applied(1), []);
  script.say('the disk of 2 recovers: 2 and 3 choose the value, but 1 applies it only after its own write');
  script.syncDisk(2);
  t.deepEqual(script.applied(1), []);
  script.syncDisk(1);
  t.deepEqual(script.applied(1), ['a']);
  compare(t, 'slow_disk', script);
});

test('a value that one acceptor holds when the leader dies is chosen by the next leader', (t) => {
  const script = scriptWithLeader();
  script.say('only 2 receives "a", and its acceptance is lost');
  script.holdDisk(1);
  script.lose(({ from, to }) => (from === 1 && to === 3) || (from === 2 && to === 1));
  script.propose(1, 'a');
  script.settle();
  script.crash(1);
  script.heal();
  script.syncDisk(1);
  script.pass(1_000);
  t.deepEqual(script.applied(2), ['a']);
  t.deepEqual(script.applied(3), ['a']);
  compare(t, 'half_accepted', script);
});

test('discards a value that only the old leader accepted, and reuses its instance', (t) => {
  const script = scriptWithLeader();
  script.say('no peer receives "lost"');
  script.isolate(1);
  script.propose(1, 'lost');
  script.settle();
  script.pass(1_000);
  const leader = script.isMaster(2) ? 2 : 3;
  t.true(script.isMaster(leader));
  t.false(script.isMaster(1));
  script.propose(leader, 'kept');
  script.settle();
  script.say('1 is back');
  script.heal();
  script.pass(600);
  for (const id of [1, 2, 3]) t.deepEqual(script.applied(id), ['kept']);
  compare(t, 'lost_value', script);
});

test('a replica that was cut off fetches the values that it missed', (t) => {
  const script = scriptWithLeader();
  script.isolate(3);
  script.propose(1, 'a');
  script.propose(1, 'b');
  script.settle();
  script.heal();
  script.say('3 is back');
  script.pass(200);
  t.deepEqual(script.applied(3), ['a', 'b']);
  compare(t, 'catch_up', script);
});

test('a leader that is cut off stops serving before another one starts', (t) => {
  const script = scriptWithLeader();
  script.isolate(1);
  let lapse_seen = false;
  for (let turn = 0; turn < 100; turn += 1) {
    script.pass(20);
    const masters = [1, 2, 3].filter((id) => script.isMaster(id));
    t.true(masters.length <= 1, `masters: ${masters.join(', ')}`);
    if (masters.length === 0) lapse_seen = true;
  }
  t.true(lapse_seen);
  t.false(script.isMaster(1));
  t.true(script.isMaster(2) || script.isMaster(3));
  compare(t, 'lease', script);
});

test('a restarted replica waits for the lease that it may have granted', (t) => {
  const script = scriptWithLeader();
  script.say('1 and 2 crash; 2 is back at once, and must not elect 3 while its grant to 1 may be valid');
  script.crash(1);
  script.crash(2);
  script.start(2);
  script.pass(290);
  t.false(script.isMaster(2) || script.isMaster(3));
  script.pass(700);
  t.true(script.isMaster(2) || script.isMaster(3));
  compare(t, 'restart_grant', script);
});

test('acknowledged values survive a crash of all replicas', (t) => {
  const script = scriptWithLeader();
  script.propose(1, 'a', 'b');
  script.settle();
  for (const id of [1, 2, 3]) script.crash(id);
  for (const id of [1, 2, 3]) script.start(id);
  script.pass(1_200);
  for (const id of [1, 2, 3]) t.deepEqual(script.applied(id), ['a', 'b']);
  compare(t, 'power_cut', script);
});

test('transfers the leadership of an idle group', (t) => {
  const script = scriptWithLeader();
  script.say('1 transfers the leadership to 2');
  script.transfer(1, 2);
  script.settle();
  t.false(script.isMaster(1));
  t.true(script.isMaster(2));
  compare(t, 'transfer_idle', script);
});

test('a leadership transfer finishes the instances in flight and refuses queued proposals', (t) => {
  const script = scriptWithLeader();
  script.propose(1, 'a');
  script.transfer(1, null);
  script.propose(1, 'b');
  script.settle();
  t.true(script.isMaster(2));
  script.propose(2, 'b');
  script.settle();
  script.pass(100);
  for (const id of [1, 2, 3]) t.deepEqual(script.applied(id), ['a', 'b']);
  compare(t, 'transfer_loaded', script);
});

test('the others elect a leader if the target of a transfer dies', (t) => {
  const script = scriptWithLeader();
  script.lose(({ message }) => message.type === 'take_over');
  script.transfer(1, 2);
  script.settle();
  script.crash(2);
  script.heal();
  script.say('2 is dead and never received take_over');
  script.pass(900);
  t.true(script.isMaster(1) || script.isMaster(3));
  compare(t, 'transfer_target_dies', script);
});

test('the leader keeps leading if the target of a transfer lags', (t) => {
  const script = scriptWithLeader();
  script.lose(({ to, message }) => to === 2 && message.type !== 'heartbeat');
  script.propose(1, 'a');
  script.settle();
  script.transfer(1, 2);
  script.propose(1, 'b');
  script.pass(440);
  t.true(script.isMaster(1));
  t.deepEqual(script.applied(1), ['a', 'b']);
  compare(t, 'transfer_target_lags', script);
});

test('a heartbeat that arrives after its lease was released never causes two masters', (t) => {
  const script = scriptWithLeader();
  script.say('3 gets the last heartbeat of 1 once more, after the release');
  const heartbeat = script.lastHeartbeat(1);
  script.hold(({ from, to }) => from === 2 && to === 3);
  script.lose(({ from, to }) => from === 2 && to === 1);
  script.transfer(1, 2);
  script.settle();
  script.deliver(1, 3, heartbeat, true);
  script.heal();
  script.release();
  for (let turn = 0; turn < 60; turn += 1) {
    script.pass(20);
    t.true([1, 2, 3].filter((id) => script.isMaster(id)).length <= 1);
  }
  t.true([1, 2, 3].some((id) => script.isMaster(id)));
  compare(t, 'late_heartbeat', script);
});

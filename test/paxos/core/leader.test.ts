/**
 * Tests the leader role: its lease, its proposals and when it steps down. A master is a leader that holds a valid
 * lease. A grant is a replica's promise, sent in reply to a heartbeat, not to vote for another leader until the lease
 * ends. A `Probe` runs the Paxos core of member 1, and the test plays its peers, disk and clock.
 */
import test from 'ava';
import { ballotFrom, NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { DEFAULT_CORE_OPTIONS } from '../../../src/ts/paxos/core/types.js';
import { acceptAt, ballotOf, EMPTY, emptyOf, entryAt, Probe, replyTo, textsOf } from './probe.js';

const { lease_ms, lease_margin_ms, heartbeat_ms } = DEFAULT_CORE_OPTIONS;

test('a replica leads with a majority of promises, and is master with a majority of grants', (t) => {
  const probe = new Probe();
  probe.lead();
  t.is(probe.group.role, 'leader');
  t.false(probe.master);
  probe.grant();
  t.true(probe.master);
});

test('the lease starts when the heartbeat is sent and ends early by the margin', (t) => {
  const probe = new Probe();
  probe.lead();
  const sent_at_ms = probe.now_ms;
  probe.now_ms += 100;
  probe.grant();
  t.true(probe.group.isMaster(sent_at_ms + lease_ms - lease_margin_ms - 1));
  t.false(probe.group.isMaster(sent_at_ms + lease_ms - lease_margin_ms));
});

test('a reply to an older heartbeat does not shorten the lease, and one for another ballot is ignored', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  const first_ms = probe.now_ms;
  probe.pass(heartbeat_ms);
  const second_ms = probe.now_ms;
  probe.receive(2, replyTo({ ballot, sent_at_ms: second_ms }));
  probe.receive(2, replyTo({ ballot, sent_at_ms: first_ms }));
  t.true(probe.group.isMaster(first_ms + lease_ms));
  probe.receive(3, replyTo({ ballot: ballotFrom(ballot + 256), sent_at_ms: second_ms + 1_000 }));
  t.false(probe.group.isMaster(second_ms + lease_ms));
});

test('after a clock jump only grants for new heartbeats count', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  const sent_at_ms = probe.take('heartbeat').at(-1)?.sent_at_ms ?? 0;
  probe.receive(2, replyTo({ ballot, sent_at_ms }));
  t.true(probe.master);
  probe.step({ type: 'clock_jump' });
  t.false(probe.master);
  // These replies were in the socket buffers while the machine was suspended, so their age is unknown.
  probe.receive(3, replyTo({ ballot, sent_at_ms }));
  probe.receive(2, replyTo({ ballot, sent_at_ms }));
  t.false(probe.master);
  probe.pass(heartbeat_ms);
  probe.grant();
  t.true(probe.master);
});

test('a leader without a majority steps down and refuses its queued proposals', (t) => {
  const probe = new Probe({ window_max: 1 });
  probe.lead();
  probe.grant();
  probe.propose(1, 'in flight');
  probe.propose(2, 'waits');
  probe.pass(lease_ms);
  t.is(probe.group.role, 'leader', 'a lease that just ended may be renewed');
  probe.pass(lease_ms);
  t.is(probe.group.role, 'follower');
  t.deepEqual(probe.refused, ['2 NOT_MASTER']);
  probe.pass(5_000);
  t.deepEqual(probe.refused, ['2 NOT_MASTER', '1 PROPOSE_TIMEOUT'], 'a proposal in flight may still be chosen');
});

test('a deposed leader does not start an election against the next leader', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  probe.grant();
  probe.now_ms += lease_ms;
  probe.receive(2, { type: 'reject', ballot, promised: ballotFrom(ballotOf(5, 2)) });
  probe.sync();
  t.is(probe.group.role, 'follower');
  t.deepEqual(probe.take('prepare'), []);
});

test('a leader with its lease prepares a higher ballot when a peer has promised another candidate', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  probe.grant();
  probe.receive(3, { type: 'reject', ballot, promised: ballotFrom(ballotOf(5, 2)) });
  probe.sync();
  t.deepEqual(
    probe.take('prepare').map((prepare) => prepare.ballot),
    [ballotFrom(ballotOf(6, 1)), ballotFrom(ballotOf(6, 1))],
  );
});

test('a new leader serves only after it has applied the values of earlier leaders', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead([entryAt(1, ballotOf(1, 2), 'of another leader')]));
  probe.grant();
  t.false(probe.master, 'an unapplied value may be an acknowledged write');
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['of another leader'] }]);
  t.true(probe.master);
});

test('applies a value once a majority has accepted it and it is durable locally', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  probe.propose(1, 'a');
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  t.deepEqual(probe.answered, [], 'one acceptance, and the local write is not durable');
  probe.receive(3, { type: 'accepted', ballot, instances: [1] });
  t.is(probe.group.chosen_through, 1);
  t.deepEqual(probe.answered, []);
  probe.sync();
  t.deepEqual(probe.answered, [1]);
});

test('duplicate acceptances count once', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  probe.propose(1, 'a');
  for (let time = 0; time < 3; time += 1) probe.receive(2, { type: 'accepted', ballot, instances: [1, 1] });
  t.is(probe.group.chosen_through, 0);
});

test('resends an accept only to the peers that have not replied', (t) => {
  const probe = new Probe({ retransmit_ms: 100 });
  const ballot = ballotFrom(probe.lead());
  probe.propose(1, 'a');
  t.is(probe.take('accept').length, 2);
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  probe.pass(100);
  t.is(probe.take('accept').length, 1);
});

test('a re-elected leader re-proposes its unapplied values and acknowledges their proposals', (t) => {
  const probe = new Probe();
  const first = ballotFrom(probe.lead());
  probe.propose(1, 'a');
  probe.propose(2, 'b');
  probe.sync();
  probe.receive(2, { type: 'accepted', ballot: first, instances: [2] });
  t.deepEqual(probe.answered, [], 'instance 2 is chosen, but instance 1 is not');
  probe.receive(3, { type: 'reject', ballot: first, promised: ballotFrom(ballotOf(5, 2)) });
  probe.sync();
  const second = probe.take('prepare').at(-1)?.ballot ?? first;
  probe.take('accept');
  probe.receive(2, { type: 'promise', ballot: second, chosen_through: 0, entries: [] });
  probe.sync();
  t.deepEqual(
    probe.take('accept').map(({ instance, value }) => [instance, textsOf(value)[0]]),
    [
      [1, 'a'],
      [1, 'a'],
      [2, 'b'],
      [2, 'b'],
    ],
  );
  probe.receive(2, { type: 'accepted', ballot: second, instances: [1, 2] });
  t.deepEqual(probe.answered, [1, 2]);
});

test('refuses a proposal with NOT_MASTER if another value is chosen for its instance', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.propose(1, 'mine');
  probe.sync();
  const theirs = ballotOf(9, 3);
  probe.receive(3, acceptAt(theirs, 1, 'theirs'));
  probe.receive(3, acceptAt(theirs, 2, 'says that 1 is chosen', 1));
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['theirs'] }]);
  t.deepEqual(probe.refused, ['1 NOT_MASTER']);
  t.deepEqual(probe.answered, []);
});

test('idle heartbeats alternate between peers, but always go to a silent peer, and to all after a commit', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  /** Returns the recipients of the next heartbeat. Those in `answering` grant it. */
  const next = (answering: readonly number[]): number[] => {
    const last_ms = probe.now_ms + 2 * heartbeat_ms;
    probe.askedForLease();
    let asked: number[] = [];
    while (asked.length === 0 && probe.now_ms < last_ms) {
      probe.pass(20);
      asked = probe.askedForLease();
    }
    const { now_ms } = probe;
    for (const from of asked)
      if (answering.includes(from)) probe.receive(from, replyTo({ ballot, sent_at_ms: now_ms }));
    return asked;
  };
  t.deepEqual(next([2, 3]), [2, 3]);
  const [one, other, again] = [next([2, 3]), next([2, 3]), next([2, 3])];
  t.deepEqual([...one, ...other].sort(), [2, 3]);
  t.deepEqual(again, one);
  t.true(probe.master);
  const silent = one[0] ?? 0;
  const rounds = Array.from({ length: 8 }, () => next([5 - silent]));
  t.true(rounds.slice(1).every((asked) => asked.includes(silent)));
  // Only the other peer still grants, so it cannot be skipped either.
  t.deepEqual(rounds.slice(4), Array(4).fill([2, 3]));
  t.true(probe.master);
  next([2, 3]);
  probe.propose(1, 'a');
  probe.sync();
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  t.deepEqual(next([2, 3]), [2, 3]);
});

test('a leader sends every heartbeat to its only peer', (t) => {
  const probe = new Probe({}, emptyOf(1, 2));
  const ballot = ballotFrom(probe.lead());
  for (let round = 0; round < 4; round += 1) {
    probe.askedForLease();
    probe.pass(heartbeat_ms + 20);
    t.true(probe.askedForLease().length > 0, `round ${round}`);
    probe.receive(2, replyTo({ ballot, sent_at_ms: probe.now_ms }));
  }
});

test('a leader that lacks chosen values steps down, but does not ask a learner that has them to lead', (t) => {
  const [initial] = EMPTY.configurations;
  const members = initial?.members.map((member) =>
    member.id === 2 ? { ...member, role: 'learner' as const } : member,
  );
  const probe = new Probe({}, { ...EMPTY, configurations: initial && members ? [{ ...initial, members }] : [] });
  while (probe.group.role === 'follower') probe.pass(20);
  const round = probe.take('pre_vote').at(-1)?.round ?? 0;
  probe.receive(3, { type: 'pre_vote_reply', round, granted: true, promised: NO_BALLOT });
  probe.sync();
  const ballot = probe.take('prepare').at(-1)?.ballot ?? NO_BALLOT;
  probe.receive(2, { type: 'promise', ballot, chosen_through: 7, entries: [] });
  probe.receive(3, { type: 'promise', ballot, chosen_through: 0, entries: [] });
  probe.sync();
  t.is(probe.group.role, 'leader');
  const since_ms = probe.now_ms;
  while (probe.group.role === 'leader' && probe.now_ms < since_ms + 5_000) {
    probe.receive(3, replyTo({ ballot, sent_at_ms: probe.now_ms }));
    probe.pass(20);
  }
  t.deepEqual(probe.transfers, ['stepped down for 2, missing 7']);
  t.deepEqual(probe.take('take_over'), []);
  t.is(probe.take('release').length, 2);
});

test('a leader whose disk hangs steps down, but only when it has chosen values to apply', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead());
  const lead = (duration_ms: number): void => {
    for (const until_ms = probe.now_ms + duration_ms; probe.now_ms < until_ms; ) {
      probe.pass(heartbeat_ms);
      if (probe.group.role === 'leader') probe.grant();
    }
  };
  lead(3_000);
  probe.propose(1, 'a');
  lead(500);
  for (const peer of [2, 3]) probe.receive(peer, { type: 'accepted', ballot, instances: [1] });
  lead(500);
  t.is(probe.group.role, 'leader');
  lead(1_000);
  t.deepEqual(probe.transfers, ['stepped down for 2, missing 0']);
  t.not(probe.group.role, 'leader');
  probe.sync();
  t.deepEqual(probe.answered, [1], 'the value was still chosen');
});

test('a leader steps down when it learns that a value other than its proposal was chosen', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.propose(1, 'a');
  probe.receive(3, { type: 'learn', entries: [entryAt(2, ballotOf(9, 3), 'b')] });
  t.is(probe.group.role, 'leader');
  // If the replica kept leading after this message, its next heartbeat would announce instance 1 as chosen, and
  // followers that accepted "a" would apply "a" instead of "c".
  probe.receive(3, { type: 'learn', entries: [entryAt(1, ballotOf(9, 3), 'c')] });
  t.is(probe.group.role, 'follower');
  probe.sync();
  t.deepEqual(probe.refused, ['1 NOT_MASTER']);
});

test('a leader keeps leading when a value chosen before its election replaces one that it had accepted', (t) => {
  const probe = new Probe({}, { ...EMPTY, entries: [entryAt(1, ballotOf(1, 1), 'a')] });
  probe.lead([], 1);
  probe.receive(2, { type: 'learn', entries: [entryAt(1, ballotOf(2, 2), 'b')] });
  t.is(probe.group.role, 'leader');
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['b'] }]);
});

test('the only voter stays master through stalls that outlast its lease', (t) => {
  const probe = new Probe({}, emptyOf(1));
  probe.pass(1_000);
  while (!probe.master) {
    probe.sync();
    probe.pass(20);
  }
  for (const id of [1, 2, 3]) {
    probe.now_ms += 10_000;
    t.true(probe.master, 'a request may arrive before the first tick');
    probe.step({ type: 'stall', duration_ms: 10_000 });
    probe.step({ type: 'tick' });
    probe.step({ type: 'clock_jump' });
    t.true(probe.master);
    probe.propose(id, 'a');
    probe.sync();
  }
  t.deepEqual(probe.answered, [1, 2, 3]);
});

test('a leader holds proposals back while its unapplied values take half of their limit', (t) => {
  const probe = new Probe({ accepted_ahead_bytes_max: 10_000 });
  const ballot = ballotFrom(probe.lead());
  probe.grant();
  probe.propose(1, 'a'.repeat(6_000));
  probe.propose(2, 'b');
  t.deepEqual(probe.proposed(), [1]);
  probe.sync();
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  probe.step({ type: 'flush' });
  t.deepEqual(probe.proposed(), [2]);
});

test('the only voter keeps leading while its disk hangs', (t) => {
  const probe = new Probe({}, emptyOf(1));
  for (let ticks = 0; ticks < 100; ticks += 1) {
    probe.pass(20);
    probe.sync();
  }
  probe.receive(2, { type: 'learn', entries: [entryAt(1, ballotOf(1, 1), 'a')] });
  t.deepEqual([probe.group.chosen_through, probe.applied], [1, []]);
  probe.pass(5_000);
  t.is(probe.group.role, 'leader');
});

test('a grant for another ballot gives no lease', (t) => {
  const probe = new Probe();
  const ballot = probe.lead();
  probe.receive(2, replyTo({ ballot: ballotFrom(ballot - ballotOf(1, 0)), sent_at_ms: probe.now_ms }));
  t.false(probe.master);
});

for (const [name, begin] of Object.entries({
  'an instance': (probe: Probe) => probe.propose(1, 'a'),
  'a transfer': (probe: Probe) => probe.step({ type: 'transfer', to: 2 }),
})) {
  test(`a heartbeat goes to all peers while ${name} is in flight`, (t) => {
    const probe = new Probe({}, { ...EMPTY, chosen_through: 1 });
    const ballot = ballotFrom(probe.lead([], 1));
    for (const from of [2, 3]) probe.receive(from, replyTo({ ballot, sent_at_ms: probe.now_ms }));
    probe.take('heartbeat');
    begin(probe);
    probe.pass(heartbeat_ms);
    const asked = probe.askedForLease();
    t.true(asked.length > 0);
    t.is(asked.filter((peer) => peer === 2).length, asked.length / 2);
  });
}

test('a leader whose disk is always behind keeps leading for as long as it applies values', (t) => {
  const probe = new Probe({ lease_ms: 5_000, fetch_timeout_ms: 100 });
  const ballot = ballotFrom(probe.lead());
  const instances = [1, 2, 3, 4];
  for (const id of instances) probe.propose(id, 'a');
  for (const from of [2, 3]) probe.receive(from, { type: 'accepted', ballot, instances });
  for (const _instance of instances) {
    probe.pass(160);
    probe.syncOldest();
  }
  t.deepEqual(probe.answered, instances);
  t.is(probe.group.role, 'leader');
});

test('a leader does not take a stall of its process for a disk that hangs', (t) => {
  const probe = new Probe({ lease_ms: 1_000, lease_max_ms: 1_000, fetch_timeout_ms: 100 });
  const ballot = ballotFrom(probe.lead());
  probe.propose(1, 'a');
  for (const from of [2, 3]) probe.receive(from, { type: 'accepted', ballot, instances: [1] });
  probe.now_ms += 600;
  probe.step({ type: 'stall', duration_ms: 600 });
  probe.pass(20);
  t.is(probe.group.role, 'leader');
});

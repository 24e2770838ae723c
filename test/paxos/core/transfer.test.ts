/**
 * Tests leadership transfer. Once the target has caught up, the leader sends it `take_over`, which starts its election,
 * and sends the other peers `release`, which ends the lease that they granted to the leader.
 */
import test from 'ava';
import { ballotFrom, nextBallot } from '../../../src/ts/paxos/core/ballot.js';
import { DEFAULT_CORE_OPTIONS, type Message } from '../../../src/ts/paxos/core/types.js';
import { ballotOf, EMPTY, emptyOf, heartbeatAt, Probe, replyTo } from './probe.js';
import { scriptWithLeader } from './trace.js';

/** A master that has applied instance 1. `applied` delivers a heartbeat reply with a peer's applied index. */
function master(): { probe: Probe; ballot: number; applied: (from: number, instance: number) => void } {
  const probe = new Probe();
  const ballot = probe.lead();
  probe.propose(1, 'a');
  probe.sync();
  probe.receive(2, { type: 'accepted', ballot: ballotFrom(ballot), instances: [1] });
  probe.grant();
  const applied = (from: number, instance: number): void => {
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    const chain = instance === 1 ? probe.group.chain : 0;
    const reply = { ballot: ballotFrom(ballot), sent_at_ms: probe.now_ms, granted: true, instance, chain };
    probe.receive(from, { type: 'heartbeat_reply', ...reply });
  };
  return { probe, ballot, applied };
}

test('transfers the leadership to a target that has caught up, and stops serving', (t) => {
  const { probe, ballot, applied } = master();
  applied(2, 1);
  t.true(probe.master);
  probe.step({ type: 'transfer', to: 2 });
  t.deepEqual(probe.transfers, ['to 2']);
  t.deepEqual(probe.take('take_over'), [{ type: 'take_over', ballot: ballotFrom(ballot) }]);
  t.deepEqual(probe.take('release'), [{ type: 'release', ballot: ballotFrom(ballot) }]);
  t.false(probe.master);
  t.is(probe.group.role, 'follower');
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(2, 2)) });
  probe.sync();
  t.is(probe.take('promise').length, 1, 'the lease that it granted to itself has ended too');
});

test('polls a lagging target, queues proposals meanwhile, and then redirects them to the target', (t) => {
  const { probe, applied } = master();
  probe.take('heartbeat');
  probe.step({ type: 'transfer', to: 2 });
  t.is(probe.take('heartbeat').length, 2, 'a heartbeat goes to both peers at once');
  probe.propose(2, 'b');
  t.is(probe.group.waiting, 1);
  t.true(probe.master);
  applied(2, 1);
  t.deepEqual(probe.transfers, ['to 2']);
  t.deepEqual(probe.refused, ['2 NOT_MASTER']);
  t.is(probe.group.leader, 2);
});

test('finishes the instances in flight before the transfer', (t) => {
  const { probe, ballot, applied } = master();
  applied(2, 1);
  probe.propose(2, 'b');
  probe.step({ type: 'transfer', to: 2 });
  t.deepEqual(probe.transfers, []);
  probe.sync();
  probe.receive(2, { type: 'accepted', ballot: ballotFrom(ballot), instances: [2] });
  t.deepEqual(probe.answered, [1, 2]);
  t.deepEqual(probe.transfers, [], '2 has not applied instance 2');
  applied(2, 2);
  t.deepEqual(probe.transfers, ['to 2']);
});

test('does not pick a silent voter as the target', (t) => {
  const { probe, applied } = master();
  applied(2, 1);
  applied(3, 1);
  probe.pass(4 * DEFAULT_CORE_OPTIONS.heartbeat_ms);
  applied(3, 1);
  probe.step({ type: 'transfer', to: null });
  t.deepEqual(probe.transfers, ['to 3']);
});

test('picks the voter with the highest applied index as the target', (t) => {
  const { probe, applied } = master();
  applied(3, 1);
  probe.step({ type: 'transfer', to: null });
  t.deepEqual(probe.transfers, ['to 3']);
});

test('abandons a transfer that times out, and keeps serving', (t) => {
  const { probe, ballot } = master();
  probe.step({ type: 'transfer', to: 2 });
  probe.step({ type: 'transfer', to: 3 });
  t.deepEqual(probe.transfers, ['TRANSFER_PENDING']);
  for (let turn = 0; turn < 25; turn += 1) {
    probe.pass(20);
    const sent_at_ms = probe.take('heartbeat').at(-1)?.sent_at_ms;
    if (sent_at_ms !== undefined) probe.receive(3, replyTo({ ballot: ballotFrom(ballot), sent_at_ms }));
  }
  t.deepEqual(probe.transfers, ['TRANSFER_PENDING', 'TRANSFER_TIMEOUT']);
  t.true(probe.master);
  probe.propose(2, 'b');
  t.is(probe.group.waiting, 0);
});

test('refuses invalid transfers', (t) => {
  const { probe, applied } = master();
  for (const to of [1, 9]) probe.step({ type: 'transfer', to });
  const far = new Probe({ candidate_lag_max: 10 }, { ...EMPTY, chosen_through: 11 });
  far.step({ type: 'transfer', to: 2 });
  far.lead([], 11);
  far.step({ type: 'transfer', to: 2 });
  t.deepEqual(far.transfers, ['NO_MASTER', 'TRANSFER_LAGS']);
  t.deepEqual(probe.transfers, ['TRANSFER_SELF', 'TRANSFER_UNKNOWN']);
  applied(2, 1);
  t.true(probe.master);
});

test('a deposed leader abandons its transfer', (t) => {
  const { probe } = master();
  probe.step({ type: 'transfer', to: 2 });
  probe.receive(3, { type: 'accept', ...acceptOf(ballotOf(9, 3)) });
  t.deepEqual(probe.transfers, ['NOT_MASTER']);
});

test('the target of a transfer skips the pre-vote', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0));
  probe.sync();
  probe.receive(3, { type: 'take_over', ballot: ballotFrom(ballotOf(1, 3)) });
  probe.sync();
  t.is(probe.take('prepare')[0]?.ballot, nextBallot(ballotFrom(ballotOf(1, 3)), 1));
});

test('ignores take_over and release messages from an older ballot', (t) => {
  const probe = new Probe();
  probe.receive(2, heartbeatAt(ballotOf(1, 2), 0));
  probe.sync();
  probe.pass(440);
  probe.receive(3, { type: 'accept', ...acceptOf(ballotOf(2, 3)) });
  probe.receive(3, heartbeatAt(ballotOf(2, 3), 0, 5));
  probe.sync();
  for (const type of ['take_over', 'release'] as const) probe.receive(2, { type, ballot: ballotFrom(ballotOf(1, 2)) });
  probe.sync();
  t.is(probe.group.role, 'follower');
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(3, 2)) });
  probe.sync();
  t.deepEqual([...probe.take('prepare'), ...probe.take('promise')], []);
});

test('a release ends the lease grant for its ballot', (t) => {
  const probe = new Probe();
  const prepare: Message = { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(2, 2)) };
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0));
  probe.sync();
  probe.receive(2, prepare);
  probe.sync();
  t.is(probe.take('promise').length, 0);
  probe.receive(3, { type: 'release', ballot: ballotFrom(ballotOf(1, 3)) });
  probe.receive(2, prepare);
  probe.sync();
  t.is(probe.take('promise').length, 1);
});

function acceptOf(ballot: number): Omit<Message & { type: 'accept' }, 'type'> {
  return { ballot: ballotFrom(ballot), instance: 2, chosen_through: 0, value: new Uint8Array(16) };
}

test('a replica that may not lead starts no election at a take_over', (t) => {
  const probe = new Probe();
  probe.step({ type: 'may_lead', allowed: false });
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0));
  probe.sync();
  probe.receive(3, { type: 'take_over', ballot: ballotFrom(ballotOf(1, 3)) });
  probe.sync();
  t.deepEqual(probe.take('prepare'), []);
});

test('a late request of an earlier leader to take over starts no election', (t) => {
  const probe = new Probe();
  probe.receive(3, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(2, 3)) });
  probe.sync();
  probe.receive(2, { type: 'take_over', ballot: ballotFrom(ballotOf(1, 2)) });
  t.is(probe.group.role, 'follower');
});

test('an idle leader needs no tick before its next heartbeat', (t) => {
  const { probe } = master();
  t.true(probe.group.quiet_until_ms > probe.now_ms);
});

test('picks a silent voter as the target if no voter has answered', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.step({ type: 'transfer', to: null });
  t.deepEqual(probe.transfers, ['to 2']);
});

test('the target of a transfer may lag by candidate_lag_max', (t) => {
  const probe = new Probe({ candidate_lag_max: 10 }, { ...EMPTY, chosen_through: 10 });
  probe.lead([], 10);
  probe.step({ type: 'transfer', to: 2 });
  t.deepEqual(probe.transfers, []);
});

test('a leader that may no longer lead transfers the leadership by itself', (t) => {
  const { probe, applied } = master();
  applied(2, 1);
  probe.step({ type: 'may_lead', allowed: false });
  t.deepEqual(probe.transfers, ['to 2']);
});

const LEADER_BALLOT = ballotFrom(ballotOf(1, 3));

const UNFIT_SUCCESSORS: Record<string, () => Probe> = {
  'may still be bound by a grant from before its restart': () =>
    new Probe({}, { ...EMPTY, promised: LEADER_BALLOT, longest_grant_ms: 1_000 }),
  'is not a voter': () => new Probe({}, { ...emptyOf(2, 3), promised: LEADER_BALLOT }),
  'has already begun a pre-vote': () => {
    const probe = new Probe({}, { ...EMPTY, promised: LEADER_BALLOT });
    probe.awaitPreVote();
    return probe;
  },
};

for (const [name, start] of Object.entries(UNFIT_SUCCESSORS)) {
  test(`a replica that ${name} prepares no ballot at a take_over`, (t) => {
    const probe = start();
    probe.receive(3, { type: 'take_over', ballot: LEADER_BALLOT });
    t.is(probe.group.ballot, LEADER_BALLOT);
  });
}

test("a transfer does not time out while it waits for the leader's own disk", (t) => {
  const script = scriptWithLeader();
  script.holdDisk(1);
  script.propose(1, 'a');
  script.transfer(1, 2);
  script.pass(2 * DEFAULT_CORE_OPTIONS.transfer_timeout_ms);
  script.syncDisk(1);
  t.true(script.isMaster(2));
});

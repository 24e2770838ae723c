/**
 * Tests the acceptor role of the Paxos core, ballots, the encoding of values, and the refusal of proposals. A grant is
 * a replica's promise, sent in reply to a heartbeat, not to vote for another leader until the lease ends.
 */
import test from 'ava';
import { type Ballot, NO_BALLOT, nextBallot, replicaOf } from '../../../src/ts/paxos/core/ballot.js';
import { Group } from '../../../src/ts/paxos/core/group.js';
import type { CoreOptions, Effect, Message, Proposal } from '../../../src/ts/paxos/core/types.js';
import { batchValue, commandsOf, noopValue, originOf } from '../../../src/ts/paxos/core/value.js';
import { like } from '../../support/like.js';
import { acceptAt, configOf, EMPTY, emptyOf, heartbeatAt, NO_JITTER, Probe, prepareAt, replyTo } from './probe.js';

/**
 * A replica that has just started does not vote for a short time, in case it granted a lease before a restart. By this
 * time it votes.
 */
const START_MS = 100;

const low = nextBallot(NO_BALLOT, 2);
const high = nextBallot(low, 3);
const value = batchValue(low, [[Buffer.from('v')]]);

function follower(options: Partial<CoreOptions> = {}): Group {
  return new Group(configOf(options), EMPTY, 0);
}

/** Delivers a message, makes the resulting append durable, and returns the messages that the replica sent. */
function repliesTo(group: Group, from: number, message: Message, now_ms = START_MS): Message[] {
  const effects = group.step(now_ms, { type: 'message', from, message });
  const append = effects.find((effect): effect is Effect & { type: 'append' } => effect.type === 'append');
  const later = append === undefined ? [] : group.step(now_ms, { type: 'durable', append: append.append });
  return [...effects, ...later].flatMap((effect) => (effect.type === 'send' ? [effect.message] : []));
}

function accept(ballot: Ballot, instance = 1): Message {
  return { type: 'accept', ballot, instance, chosen_through: 0, value };
}

test('ballots order by round, then replica, and never repeat', (t) => {
  t.true(low < high);
  t.is(replicaOf(high), 3);
  t.true(nextBallot(high, 1) > high);
  t.not(nextBallot(low, 1), nextBallot(low, 2));
});

test('a value encodes its commands and the ballot at which it was first proposed', (t) => {
  const batch = batchValue(high, [[Buffer.from('ab'), Buffer.from('c')], [Buffer.from('')], [Buffer.from('d')]]);
  const texts = commandsOf(batch).map(({ offset, length }) => Buffer.from(batch.subarray(offset, offset + length)));
  t.deepEqual(texts.map(String), ['abc', '', 'd']);
  t.is(originOf(batch), high);
  t.deepEqual(commandsOf(noopValue(low)), []);
});

test('rejects a damaged value and a value of an unknown kind', (t) => {
  const unknown = Uint8Array.from(value);
  unknown[0] = 9;
  t.throws(() => commandsOf(unknown), { code: 'LOG_FORMAT' });
  t.throws(() => commandsOf(value.subarray(0, value.length - 1)), { code: 'LOG_CORRUPT' });
  t.throws(() => originOf(value.subarray(0, 3)), { code: 'LOG_CORRUPT' });
});

test('sends an acceptance only after it is durable', (t) => {
  const group = follower();
  const effects = group.step(START_MS, { type: 'message', from: 2, message: accept(low) });
  t.deepEqual(
    effects.map(({ type }) => type),
    ['append'],
  );
  const sent = group.step(START_MS, { type: 'durable', append: 1 });
  t.deepEqual(sent, [{ type: 'send', to: 2, message: { type: 'accepted', ballot: low, instances: [1] } }]);
});

test('sends a promise only after it is durable, with the accepted values', (t) => {
  const group = follower();
  repliesTo(group, 2, accept(low));
  const effects = group.step(START_MS, {
    type: 'message',
    from: 3,
    message: { type: 'prepare', chosen_through: 0, ballot: high },
  });
  t.deepEqual(
    effects.map(({ type }) => type),
    ['append'],
  );
  const [sent] = group.step(START_MS, { type: 'durable', append: 2 });
  t.deepEqual(sent, {
    type: 'send',
    to: 3,
    message: { type: 'promise', ballot: high, chosen_through: 0, entries: [{ instance: 1, ballot: low, value }] },
  });
});

test('a promise omits values that the candidate knows to be chosen', (t) => {
  const group = follower();
  repliesTo(group, 2, accept(low));
  const [promised] = repliesTo(group, 3, { type: 'prepare', chosen_through: 1, ballot: high });
  t.deepEqual(promised, { type: 'promise', ballot: high, chosen_through: 0, entries: [] });
});

test('rejects accepts and prepares below the promised ballot', (t) => {
  const group = follower();
  repliesTo(group, 3, { type: 'prepare', chosen_through: 0, ballot: high });
  const reject = [{ type: 'reject', ballot: low, promised: high }];
  t.deepEqual(repliesTo(group, 2, accept(low)), reject);
  t.deepEqual(repliesTo(group, 2, { type: 'prepare', chosen_through: 0, ballot: low }), reject);
});

test('promises nothing to another candidate while a grant is valid', (t) => {
  const group = follower();
  const heartbeat: Message = {
    type: 'heartbeat',
    ballot: low,
    chosen_through: 0,
    applied_through: 0,
    sent_at_ms: 5,
    lease_ms: 400,
  };
  t.deepEqual(repliesTo(group, 2, heartbeat, 110), [replyTo({ ballot: low, sent_at_ms: 5 })]);
  const prepare: Message = { type: 'prepare', chosen_through: 0, ballot: high };
  t.false(repliesTo(group, 3, prepare, 500).some(({ type }) => type === 'promise'));
  t.true(repliesTo(group, 3, prepare, 550).some(({ type }) => type === 'promise'));
});

test('a duplicate accept changes nothing', (t) => {
  const group = follower();
  repliesTo(group, 2, accept(low));
  const again = repliesTo(group, 2, accept(low));
  t.true(again.every(({ type }) => type === 'accepted'));
  t.is(group.chosen_through, 0);
});

test('handles messages from unknown members and ignores those with its own id', (t) => {
  const group = follower();
  const ballot = nextBallot(NO_BALLOT, 9);
  t.deepEqual(repliesTo(group, 9, accept(ballot)), [{ type: 'accepted', ballot, instances: [1] }]);
  t.deepEqual(group.step(START_MS, { type: 'message', from: 1, message: accept(low) }), []);
});

test('a follower refuses proposals, and a leader refuses too many or too large ones', (t) => {
  const proposal: Proposal = { id: 1, parts: [Buffer.from('x')], bytes: 1, deadline_ms: 1_000 };
  const refused = follower().step(START_MS, { type: 'propose', proposal });
  t.deepEqual(refused, [{ type: 'refuse', proposal: 1, reason: 'NO_MASTER', master: null }]);

  const leader = singleLeader({ waiting_max: 1, command_bytes_max: 10 });
  t.deepEqual(leader.step(1_000, { type: 'propose', proposal }), []);
  const second = leader.step(1_000, { type: 'propose', proposal: { ...proposal, id: 2 } });
  like(t, second[0], { type: 'refuse', proposal: 2, reason: 'PROPOSE_FAST_REJECT' });
  const large = leader.step(1_000, { type: 'propose', proposal: { ...proposal, id: 3, bytes: 11 } });
  like(t, large[0], { type: 'refuse', proposal: 3, reason: 'SIZE_TOO_LARGE' });
});

test('a proposal times out only once', (t) => {
  const leader = singleLeader({});
  const proposal: Proposal = { id: 1, parts: [Buffer.from('x')], bytes: 1, deadline_ms: 1_500 };
  leader.step(1_000, { type: 'propose', proposal });
  const refusals = [1_400, 1_600, 1_800].flatMap((now_ms) =>
    leader.step(now_ms, { type: 'tick' }).filter(({ type }) => type === 'refuse'),
  );
  t.deepEqual(refusals, [{ type: 'refuse', proposal: 1, reason: 'PROPOSE_TIMEOUT', master: 1 }]);
});

/** The leader of a group with a single member. */
function singleLeader(options: Partial<CoreOptions>): Group {
  const group = new Group(configOf(options), emptyOf(1), 0);
  let appends = 0;
  for (let now_ms = 20; now_ms <= 1_000; now_ms += 20) {
    let effects = group.step(now_ms, { type: 'tick' });
    while (effects.some(({ type }) => type === 'append')) {
      appends += 1;
      effects = group.step(now_ms, { type: 'durable', append: appends });
    }
  }
  return group;
}

test('answers a repeated prepare with its promise again', (t) => {
  const group = follower();
  const first = repliesTo(group, 3, prepareAt(high));
  like(t, first, [{ type: 'promise', ballot: high }]);
  t.deepEqual(repliesTo(group, 3, prepareAt(high)), first);
});

test('forgets the leader when it promises a higher ballot, but not at a late prepare of that leader', (t) => {
  const group = follower();
  repliesTo(group, 2, accept(low));
  repliesTo(group, 2, prepareAt(low));
  t.is(group.leader, 2);
  repliesTo(group, 3, prepareAt(high));
  t.is(group.leader, null);
});

test('gives a candidate an election timeout to win after promising it', (t) => {
  const probe = new Probe({ election_timeout_ms: 250, ...NO_JITTER });
  probe.receive(2, prepareAt(low));
  probe.pass(240);
  t.is(probe.group.role, 'follower');
  probe.pass(20);
  t.is(probe.group.role, 'candidate');
});

test('answers a repeated accept again, because its first answer may be lost', (t) => {
  const group = follower();
  repliesTo(group, 2, accept(low));
  t.deepEqual(repliesTo(group, 2, accept(low)), [{ type: 'accepted', ballot: low, instances: [1] }]);
});

test('answers an accept for an applied instance without writing it', (t) => {
  const probe = new Probe({}, { ...EMPTY, promised: low, chosen_through: 2 });
  for (const instance of [1, 2]) probe.receive(2, acceptAt(low, instance, 'late'));
  like(t, probe.take('accepted'), [{ instances: [1] }, { instances: [2] }]);
  t.deepEqual(probe.written, []);
});

test('does not write a chosen value again for a later leader, even before it is applied', (t) => {
  const probe = new Probe();
  probe.receive(2, acceptAt(low, 1, 'a', 1));
  probe.receive(3, acceptAt(high, 1, 'a'));
  t.is(probe.written.filter(({ type }) => type === 'entry').length, 1);
});

test('the write of a replaced value does not make its replacement durable', (t) => {
  const probe = new Probe();
  probe.receive(2, acceptAt(low, 1, 'replaced'));
  probe.receive(3, acceptAt(high, 1, 'chosen', 1));
  probe.syncOldest();
  t.deepEqual(probe.applied, []);
  probe.sync();
  t.deepEqual(probe.applied, [{ instance: 1, texts: ['chosen'] }]);
});

test('rejects a heartbeat below the promised ballot, and does not follow its sender', (t) => {
  const group = follower();
  repliesTo(group, 3, prepareAt(high));
  t.deepEqual(repliesTo(group, 2, heartbeatAt(low, 0)), [{ type: 'reject', ballot: low, promised: high }]);
  t.is(group.leader, null);
});

test('drops a grant that waited for the disk if it has promised a higher ballot meanwhile', (t) => {
  const probe = new Probe();
  probe.receive(2, heartbeatAt(low, 0));
  probe.receive(3, prepareAt(high));
  probe.sync();
  t.deepEqual(probe.take('heartbeat_reply'), []);
});

test('grants the lease to only one of two leaders whose requests waited for the disk', (t) => {
  const probe = new Probe();
  probe.receive(2, heartbeatAt(low, 0));
  probe.receive(3, {
    type: 'heartbeat',
    ballot: high,
    chosen_through: 0,
    applied_through: 0,
    sent_at_ms: 0,
    lease_ms: 800,
  });
  probe.sync();
  t.deepEqual(probe.take('heartbeat_reply'), [replyTo({ ballot: low, sent_at_ms: 0 })]);
});

test('a leader can release its grant although another leader had one at a higher ballot before', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(high, 0));
  probe.sync();
  probe.now_ms += 1_000;
  probe.receive(2, heartbeatAt(low, 0));
  t.not(probe.group.grantLeft(probe.now_ms), 0);
  probe.receive(2, { type: 'release', ballot: low });
  t.is(probe.group.grantLeft(probe.now_ms), 0);
});

test('lists the instances within a range whose values it holds', (t) => {
  const group = follower();
  for (const instance of [2, 3, 5, 6]) repliesTo(group, 2, accept(low, instance));
  t.deepEqual(group.entriesWithin(3, 5), [3, 5]);
});

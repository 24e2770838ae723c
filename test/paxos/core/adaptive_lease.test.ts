/**
 * Tests the adaptive lease: a leader requests a longer lease after repeated delays, and returns to the short lease
 * after `lease_calm_ms` without delays. A grant is a replica's promise, sent in reply to a heartbeat, not to vote for
 * another leader until the lease ends. A replica writes the length of its longest grant to disk ("the length on disk"),
 * so that it knows how long to wait after a restart.
 */
import test from 'ava';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import { AdaptiveLease, RequestedLengths } from '../../../src/ts/paxos/core/lease_length.js';
import { type CoreOptions, DEFAULT_CORE_OPTIONS, type Message } from '../../../src/ts/paxos/core/types.js';
import { ballotOf, emptyOf, Probe, replyTo } from './probe.js';

const { lease_ms, lease_max_ms, lease_calm_ms, heartbeat_ms } = DEFAULT_CORE_OPTIONS;

function master(options: Partial<CoreOptions> = {}): Probe {
  const probe = new Probe(options);
  probe.lead();
  probe.grant();
  return probe;
}

function stall(probe: Probe, duration_ms: number): void {
  probe.now_ms += duration_ms;
  probe.step({ type: 'stall', duration_ms });
  probe.step({ type: 'tick' });
}

/** Advances the clock while the disk and member 2 respond at once. */
function runWithoutDelays(probe: Probe, duration_ms: number): void {
  for (let passed_ms = 0; passed_ms < duration_ms; passed_ms += 20) {
    for (const heartbeat of probe.take('heartbeat')) probe.receive(2, replyTo(heartbeat));
    probe.sync();
    probe.pass(20);
  }
}

function stallTwice(probe: Probe, duration_ms: number): void {
  stall(probe, duration_ms);
  runWithoutDelays(probe, 500);
  stall(probe, duration_ms);
}

function heartbeatFor(length_ms: number, round = 1): Message {
  const ballot = ballotFrom(ballotOf(round, 3));
  return { type: 'heartbeat', ballot, chosen_through: 0, applied_through: 0, sent_at_ms: 0, lease_ms: length_ms };
}

function follower(length_ms: number): Probe {
  const probe = new Probe();
  probe.receive(3, heartbeatFor(length_ms));
  probe.sync();
  probe.take('heartbeat_reply');
  return probe;
}

test('repeated stalls lengthen the lease, so that the master outlasts the next stall', (t) => {
  const probe = master();
  stallTwice(probe, 400);
  runWithoutDelays(probe, 500);
  t.is(probe.group.lease_ms, lease_max_ms);
  stall(probe, 2_000);
  t.true(probe.master);
});

test('a master that expects a stall outlasts the first one, unless its lease is fixed', (t) => {
  const [adaptive, fixed] = [master(), master({ lease_max_ms: lease_ms })] as const;
  for (const probe of [adaptive, fixed]) {
    probe.step({ type: 'stall_expected' });
    runWithoutDelays(probe, 300);
    stall(probe, 800);
  }
  t.deepEqual([adaptive.master, fixed.master], [true, false]);
  runWithoutDelays(adaptive, lease_calm_ms + 1_000);
  t.is(adaptive.group.lease_ms, lease_ms);
});

test('the lease and its length on disk shrink back after a period without delays', (t) => {
  const probe = master();
  stallTwice(probe, 400);
  runWithoutDelays(probe, lease_calm_ms + lease_max_ms + 1_000);
  t.true(probe.master);
  t.true(probe.group.leaseLeft(probe.now_ms) < lease_ms);
  const lengths = probe.written.flatMap((write) => (write.type === 'longest_grant' ? [write.lease_ms] : []));
  t.deepEqual(lengths, [lease_ms, lease_max_ms, lease_ms]);
});

test('a single pause, short stalls and rare stalls do not lengthen the lease', (t) => {
  const probe = master();
  for (const duration_ms of [5_000, 40, 40, 40]) {
    stall(probe, duration_ms);
    runWithoutDelays(probe, 500);
  }
  t.is(probe.group.lease_ms, lease_ms);
  runWithoutDelays(probe, lease_calm_ms);
  stall(probe, 400);
  runWithoutDelays(probe, 500);
  t.is(probe.group.lease_ms, lease_ms);
  t.true(probe.master);
});

test('a fixed lease never grows', (t) => {
  const probe = master({ lease_max_ms: lease_ms });
  stallTwice(probe, 400);
  t.deepEqual(new Set(probe.take('heartbeat').map((heartbeat) => heartbeat.lease_ms)), new Set([lease_ms]));
});

test('late renewals lengthen the lease of a master that never stalls itself', (t) => {
  const probe = master();
  for (let times = 0; times < 2; times += 1) {
    probe.pass(4 * heartbeat_ms);
    runWithoutDelays(probe, 500);
  }
  t.true(probe.group.lease_ms > lease_ms);
});

test('a master without any replies steps down with its lease unchanged', (t) => {
  const probe = master();
  probe.pass(2 * lease_ms + heartbeat_ms);
  t.not(probe.group.role, 'leader');
  t.is(probe.group.lease_ms, lease_ms);
});

test('a grant counts only for the length that was both requested and granted', (t) => {
  const probe = master();
  stall(probe, 200);
  const [early] = probe.take('heartbeat');
  probe.pass(20);
  stall(probe, 200);
  probe.sync();
  const late = probe.take('heartbeat').at(-1);
  if (early === undefined || late === undefined) throw new Error('heartbeats are missing');
  t.deepEqual([early.lease_ms, late.lease_ms], [300, 2_400]);
  const leftAfter = (reply: Message): number => {
    probe.receive(2, reply);
    return Math.round(probe.group.leaseLeft(probe.now_ms));
  };
  const { ballot, sent_at_ms } = late;
  // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
  const reply = { type: 'heartbeat_reply', ballot, sent_at_ms, granted: true, instance: 0, chain: 0 } as const;
  t.is(leftAfter(replyTo(early)), 285 - 220);
  t.is(leftAfter({ shortened_to_ms: 300, ...reply }), 285);
  t.is(leftAfter(reply), 2_400 - 15 - 210, 'minus the margin, and minus a tenth of the growth for clock drift');
});

test('heartbeats with the same timestamp request the same length, and old heartbeats count as the shortest', (t) => {
  const lengths = new RequestedLengths(300);
  t.deepEqual([lengths.request(1, 300), lengths.request(1, 1_200), lengths.request(2, 1_200)], [300, 300, 1_200]);
  for (let now_ms = 3; now_ms < 30; now_ms += 1) lengths.request(now_ms, 1_200 + now_ms);
  t.deepEqual([lengths.at(2), lengths.at(28)], [300, 1_228]);
});

test('a follower keeps granting the old length until the longer one is on disk', (t) => {
  const probe = follower(300);
  probe.receive(3, heartbeatFor(2_400));
  probe.receive(3, heartbeatFor(2_400));
  t.is(probe.group.grantLeft(probe.now_ms), 315);
  probe.sync();
  t.is(probe.group.grantLeft(probe.now_ms), 2_415);
  const replies = probe.take('heartbeat_reply');
  t.deepEqual(
    replies.map((reply) => reply.shortened_to_ms),
    [300, 300, undefined],
  );
  t.is(probe.written.length, 2);
});

test('a follower lowers the length on disk only when its longer grant is nearly over', (t) => {
  const probe = follower(2_400);
  probe.pass(2_000);
  probe.receive(3, heartbeatFor(300));
  t.is(probe.written.length, 1);
  probe.pass(200);
  probe.receive(3, heartbeatFor(300));
  t.deepEqual(probe.written.at(-1), { type: 'longest_grant', lease_ms: 300 });
});

test('a follower that stalled waits for a heartbeat, and campaigns only after a second stall', (t) => {
  const probe = follower(300);
  stall(probe, 1_000);
  t.deepEqual(probe.take('pre_vote'), []);
  stall(probe, 1_000);
  t.is(probe.take('pre_vote').length, 2);
});

test('a leader that stalled stays leader to renew its lease, and steps down only after a second stall', (t) => {
  const probe = master({ lease_max_ms: lease_ms });
  stall(probe, 1_000);
  t.false(probe.master);
  t.is(probe.group.role, 'leader');
  stall(probe, 1_000);
  t.is(probe.group.role, 'follower');
});

test('proposals get more time while the lease is long', (t) => {
  const probe = master();
  stallTwice(probe, 400);
  probe.propose(1, 'a', probe.now_ms + 100);
  runWithoutDelays(probe, 1_000);
  t.deepEqual(probe.refused, []);
  runWithoutDelays(probe, 1_000);
  t.deepEqual(probe.refused, ['1 PROPOSE_TIMEOUT']);
});

test('late messages of an earlier ballot do not end the grant for the same leader', (t) => {
  const probe = follower(300);
  probe.receive(3, heartbeatFor(300, 2));
  probe.receive(3, heartbeatFor(300, 1));
  probe.receive(3, { type: 'release', ballot: ballotFrom(ballotOf(1, 3)) });
  t.is(probe.group.grantLeft(probe.now_ms), 315);
});

test('a follower does not lower the length on disk while a longer one is being written', (t) => {
  const probe = follower(1_200);
  probe.receive(3, heartbeatFor(2_400));
  probe.pass(1_000);
  probe.receive(3, heartbeatFor(300));
  probe.sync();
  t.is(probe.group.grantLeft(probe.now_ms), 2_415);
  t.deepEqual(probe.written.slice(1), [{ type: 'longest_grant', lease_ms: 2_400 }]);
});

test('a lease that is released while its longer length is being written is not granted again', (t) => {
  const probe = follower(300);
  probe.receive(3, heartbeatFor(3_000));
  probe.receive(3, { type: 'release', ballot: ballotFrom(ballotOf(1, 3)) });
  probe.sync();
  t.is(probe.group.grantLeft(probe.now_ms), 0);
});

test('a follower writes a longer length again after it has lowered the length on disk', (t) => {
  const probe = follower(2_400);
  probe.now_ms += 2_400;
  for (const length_ms of [300, 2_400]) {
    probe.receive(3, heartbeatFor(length_ms));
    probe.sync();
  }
  t.is(probe.group.grantLeft(probe.now_ms), 2_415);
});

test('a lease that has grown follows a longer delay at once, also one that overlaps the last', (t) => {
  const lease = new AdaptiveLease(DEFAULT_CORE_OPTIONS);
  for (const now_ms of [1_000, 2_000]) lease.observe(now_ms, 150);
  t.is(lease.lengthAt(2_000), 1_200);
  lease.observe(2_100, 250);
  t.is(lease.lengthAt(2_100), 2_400);
});

test('a leader remembers a requested length however many heartbeats repeat it', (t) => {
  const lengths = new RequestedLengths(300);
  for (let now_ms = 1; now_ms < 30; now_ms += 1) lengths.request(now_ms, 1_200);
  t.is(lengths.at(1), 1_200);
});

test('a follower waits for a heartbeat after each stall that follows a grant', (t) => {
  const probe = follower(300);
  stall(probe, 1_000);
  probe.receive(3, heartbeatFor(300));
  stall(probe, 1_000);
  t.deepEqual(probe.take('pre_vote'), []);
});

test('a short stall does not use up the wait that a follower gets after a long one', (t) => {
  const probe = follower(300);
  stall(probe, 40);
  stall(probe, 1_000);
  t.deepEqual(probe.take('pre_vote'), []);
});

test('a leader outlasts a second stall if a majority has renewed its lease in between', (t) => {
  const probe = master({ lease_max_ms: lease_ms });
  stall(probe, 1_000);
  probe.grant();
  stall(probe, 1_000);
  t.is(probe.group.role, 'leader');
});

test('a second copy of an old grant is no renewal between two stalls', (t) => {
  const probe = master({ lease_max_ms: lease_ms });
  const copy = replyTo({ ballot: probe.group.ballot, sent_at_ms: probe.now_ms });
  stall(probe, 1_000);
  probe.receive(2, copy);
  stall(probe, 1_000);
  t.is(probe.group.role, 'follower');
});

test('the grant of a minority is no renewal between two stalls', (t) => {
  const probe = new Probe({ lease_max_ms: lease_ms }, emptyOf(1, 2, 3, 4, 5));
  const granted = probe.awaitPreVote();
  for (const from of [2, 3]) probe.receive(from, granted);
  probe.sync();
  const { ballot } = probe.group;
  for (const from of [2, 3]) probe.receive(from, { type: 'promise', ballot, chosen_through: 0, entries: [] });
  probe.sync();
  stall(probe, 1_000);
  probe.grant();
  t.is(probe.group.role, 'leader');
  stall(probe, 1_000);
  t.is(probe.group.role, 'follower');
});

test('a leader gets time to renew its lease after a clock jump, and that renewal does not count as late', (t) => {
  const probe = master();
  for (const _jump of [1, 2]) {
    probe.now_ms += 1_000;
    probe.step({ type: 'clock_jump' });
    probe.pass(20);
    probe.grant();
    t.true(probe.master);
  }
  t.is(probe.group.lease_ms, lease_ms);
});

/**
 * Tests leader election: the pre-vote, Paxos phase 1, and how a new leader recovers earlier values. A `Probe` runs the
 * Paxos core of member 1, and the test plays its peers, disk and clock. A grant is a replica's promise, sent in reply
 * to a heartbeat, not to vote for another leader until the lease ends.
 */
import test from 'ava';
import { ballotFrom, NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { MEMBERS_DELAY } from '../../../src/ts/paxos/core/members.js';
import type { Message } from '../../../src/ts/paxos/core/types.js';
import { countSurvivors } from '../../support/collector.js';
import { like } from '../../support/like.js';
import {
  acceptAt,
  ballotOf,
  configurationOf,
  EMPTY,
  emptyOf,
  entryAt,
  heartbeatAt,
  NO_JITTER,
  Probe,
  prepareAt,
  replyTo,
  textsOf,
} from './probe.js';

test('a candidate sends no prepare before its own promise is durable', (t) => {
  const probe = new Probe();
  while (probe.group.role === 'follower') probe.pass(20);
  const [pre_vote] = probe.take('pre_vote');
  probe.receive(2, { type: 'pre_vote_reply', round: pre_vote?.round ?? 0, granted: true, promised: NO_BALLOT });
  t.deepEqual(probe.take('prepare'), []);
  like(t, probe.written.at(-1), { type: 'promise' });
  probe.sync();
  t.is(probe.take('prepare').length, 2);
});

test('a new group leaves its first election to the first leader, but not for ever', (t) => {
  const probe = new Probe();
  probe.step({ type: 'first_leader', is_self: false });
  probe.pass(1_900);
  t.deepEqual(probe.take('pre_vote'), []);
  probe.pass(200);
  t.is(probe.take('pre_vote').length, 2);

  const restarted = new Probe({}, { ...EMPTY, promised: ballotFrom(ballotOf(1, 2)) });
  restarted.step({ type: 'first_leader', is_self: false });
  restarted.pass(100);
  t.is(restarted.take('pre_vote').length, 2, 'a group that has had an election does not wait');
});

test('the first leader of a new group repeats its pre-vote until its peers vote', (t) => {
  const probe = new Probe();
  probe.step({ type: 'first_leader', is_self: true });
  probe.pass(40);
  t.true(probe.group.quiet_until_ms < probe.now_ms);
  t.deepEqual(
    probe.take('pre_vote').map(({ round }) => round),
    [1, 1, 1, 1],
  );
});

test('a new ballot is above the restored promise and above the promises that peers report', (t) => {
  const promised = ballotFrom(ballotOf(7, 3));
  t.is(new Probe({}, { ...EMPTY, promised }).prepare(), ballotOf(8, 1));

  const probe = new Probe({}, { ...EMPTY, promised });
  while (probe.group.role === 'follower') probe.pass(20);
  const [pre_vote] = probe.take('pre_vote');
  const round = pre_vote?.round ?? 0;
  probe.receive(3, { type: 'pre_vote_reply', round, granted: false, promised: ballotFrom(ballotOf(20, 2)) });
  probe.receive(2, { type: 'pre_vote_reply', round, granted: true, promised: NO_BALLOT });
  probe.sync();
  t.is(probe.take('prepare')[0]?.ballot, ballotFrom(ballotOf(21, 1)));
});

test('a new leader re-proposes the value with the highest ballot and fills holes with no-ops', (t) => {
  const entries = [entryAt(1, ballotOf(1, 1), 'low'), entryAt(3, ballotOf(1, 1), 'third')];
  const probe = new Probe({}, { ...EMPTY, promised: ballotFrom(ballotOf(3, 2)), entries });
  const ballot = probe.prepare();
  const theirs = [entryAt(1, ballotOf(2, 2), 'high')];
  probe.receive(2, { type: 'promise', ballot: ballotFrom(ballot), chosen_through: 0, entries: theirs });
  const proposed = new Map(probe.take('accept').map(({ instance, value }) => [instance, textsOf(value)]));
  t.deepEqual(
    [...proposed],
    [
      [1, ['high']],
      [2, []],
      [3, ['third']],
    ],
  );
});

test('a new leader re-proposes its own value if that has the highest ballot', (t) => {
  const entries = [entryAt(1, ballotOf(2, 1), 'high')];
  const probe = new Probe({}, { ...EMPTY, promised: ballotFrom(ballotOf(3, 2)), entries });
  const ballot = probe.prepare();
  const theirs = [entryAt(1, ballotOf(1, 2), 'low')];
  probe.receive(2, { type: 'promise', ballot: ballotFrom(ballot), chosen_through: 0, entries: theirs });
  t.deepEqual(
    probe.take('accept').map(({ value }) => textsOf(value)),
    [['high'], ['high']],
  );
});

test('a new leader fetches the values that a promise reports as chosen, instead of proposing them', (t) => {
  const probe = new Probe();
  probe.lead([entryAt(6, ballotOf(1, 2), 'above')], 5);
  t.deepEqual(
    probe.take('fetch').map(({ from, through }) => [from, through]),
    [[1, 5]],
  );
  t.deepEqual(
    probe.take('accept').map(({ instance }) => instance),
    [6, 6],
  );
});

test('a leader that lags for too long steps down, even with a lease and while fetches make progress', (t) => {
  const probe = new Probe({ fetch_timeout_ms: 100 });
  const ballot = ballotFrom(probe.lead([], 100));
  for (let instance = 1; instance < 20 && probe.transfers.length === 0; instance += 1) {
    probe.pass(40);
    const heartbeat = probe.take('heartbeat').at(-1);
    if (heartbeat !== undefined) probe.receive(3, replyTo(heartbeat));
    probe.receive(2, { type: 'learn', entries: [entryAt(instance, ballotOf(1, 2), 'a')] });
    probe.sync();
  }
  t.deepEqual(probe.transfers, ['stepped down for 2, missing 95']);
  t.deepEqual(probe.take('take_over'), [{ type: 'take_over', ballot }]);
  t.is(probe.group.role, 'follower');
  t.is(probe.group.leader, null, 'member 2 does not lead yet and would redirect clients back');
});

test('a replica that is missing chosen values campaigns later than the others', (t) => {
  const waits = (chosen_through: number): number => {
    const probe = new Probe({ election_timeout_ms: 1_000 });
    probe.receive(2, heartbeatAt(ballotOf(1, 2), chosen_through));
    probe.sync();
    while (probe.group.role === 'follower') probe.pass(20);
    return probe.now_ms;
  };
  t.is(waits(1), waits(0) + 1_000);
});

test('duplicate promises and promises for another ballot do not count', (t) => {
  const probe = new Probe({}, emptyOf(1, 2, 3, 4, 5));
  while (probe.group.role === 'follower') probe.pass(20);
  const round = probe.take('pre_vote').at(-1)?.round ?? 0;
  for (const from of [2, 3]) probe.receive(from, { type: 'pre_vote_reply', round, granted: true, promised: NO_BALLOT });
  probe.sync();
  const ballot = probe.take('prepare').at(-1)?.ballot ?? NO_BALLOT;
  const promise: Message = { type: 'promise', ballot, chosen_through: 0, entries: [] };
  probe.receive(2, promise);
  probe.receive(2, promise);
  probe.receive(3, { ...promise, ballot: ballotFrom(ballot - 256) });
  t.is(probe.group.role, 'candidate');
  probe.receive(3, promise);
  t.is(probe.group.role, 'leader');
});

test('refuses a pre-vote while another member holds the lease grant, and to a candidate that lags far behind', (t) => {
  const probe = new Probe({ candidate_lag_max: 10 }, { ...EMPTY, chosen_through: 100 });
  const ask = (from: number, chosen_through: number): boolean | undefined => {
    probe.receive(from, { type: 'pre_vote', round: 1, chosen_through });
    return probe.take('pre_vote_reply').at(-1)?.granted;
  };
  t.true(ask(2, 90));
  t.false(ask(2, 89));
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 100));
  probe.sync();
  t.false(ask(2, 100));
  t.true(ask(3, 100));
});

test('a restarted replica does not vote until the longest lease that it may have granted has expired', (t) => {
  const probe = new Probe({}, { ...EMPTY, longest_grant_ms: 1_000 });
  const prepare: Message = { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 2)) };
  probe.pass(1_000);
  probe.receive(2, prepare);
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0));
  probe.sync();
  t.deepEqual([...probe.take('promise'), ...probe.take('heartbeat_reply')], []);
  t.is(probe.group.role, 'follower', 'it does not campaign either');
  probe.pass(40);
  probe.receive(2, prepare);
  probe.sync();
  t.is(probe.take('promise').length, 1);
});

test('a lease length is written before its first grant, and not again for later grants', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0, 5));
  t.deepEqual(probe.written, [{ type: 'longest_grant', lease_ms: 400 }]);
  t.deepEqual(probe.take('heartbeat_reply'), []);
  probe.sync();
  t.is(probe.take('heartbeat_reply').length, 1);
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0, 6));
  t.is(probe.take('heartbeat_reply').length, 1);
  t.is(probe.written.length, 1);
});

test('does not send a promise that a higher one superseded while it was being written', (t) => {
  const probe = new Probe();
  probe.receive(2, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 2)) });
  probe.receive(3, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(1, 3)) });
  probe.sync();
  t.deepEqual(
    probe.take('promise').map(({ ballot }) => ballot),
    [ballotFrom(ballotOf(1, 3))],
  );
});

test('the only member asks no peer for values while it may not vote', (t) => {
  const probe = new Probe({}, emptyOf(1));
  probe.step({ type: 'voting', allowed: false });
  probe.pass(5_000);
  t.deepEqual(probe.askedToFetch(), []);
});

/** Lets the current pre-vote or phase 1 time out, and returns how long that took. */
function timeOut(probe: Probe): number {
  const since_ms = probe.now_ms;
  while (probe.group.role === 'candidate') probe.pass(20);
  return probe.now_ms - since_ms;
}

test('each lost election doubles the election timeout, until the replica grants a lease', (t) => {
  const probe = new Probe({ election_timeout_ms: 100, ...NO_JITTER });
  const lose = (): number => {
    probe.prepare();
    return timeOut(probe);
  };
  t.deepEqual([lose(), lose(), lose()], [100, 200, 400]);
  probe.receive(3, heartbeatAt(ballotOf(9, 3), 0));
  probe.sync();
  t.is(lose(), 100);
});

test('the first leader of a group stops repeating its pre-vote once it has seen a ballot', (t) => {
  const probe = new Probe();
  probe.step({ type: 'first_leader', is_self: true });
  probe.pass(20);
  probe.take('pre_vote');
  probe.receive(2, { type: 'pre_vote_reply', round: 1, granted: false, promised: ballotFrom(ballotOf(1, 3)) });
  probe.pass(100);
  t.deepEqual(probe.take('pre_vote'), []);
});

test('a pre-vote needs a majority', (t) => {
  const probe = new Probe({}, emptyOf(1, 2, 3, 4, 5));
  const granted = probe.awaitPreVote();
  probe.receive(2, granted);
  t.is(probe.group.ballot, NO_BALLOT);
  probe.receive(3, granted);
  t.is(probe.group.ballot, ballotFrom(ballotOf(1, 1)));
});

test('a late reply to an earlier pre-vote does not count', (t) => {
  const probe = new Probe();
  const late = probe.awaitPreVote();
  timeOut(probe);
  probe.awaitPreVote();
  probe.receive(2, late);
  t.is(probe.group.ballot, NO_BALLOT);
});

test('a replica that grants a lease during its pre-vote does not start phase 1', (t) => {
  const probe = new Probe();
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 0));
  const granted = probe.awaitPreVote();
  probe.sync();
  like(t, probe.take('heartbeat_reply'), [{ granted: true }]);
  probe.receive(2, granted);
  t.is(probe.group.ballot, NO_BALLOT);
});

test('sends no prepare for an election that has ended before its promise was durable', (t) => {
  const probe = new Probe();
  for (const _election of [1, 2]) {
    probe.receive(2, probe.awaitPreVote());
    timeOut(probe);
  }
  probe.syncOldest();
  t.deepEqual(probe.take('prepare'), [], 'as a follower');
  probe.receive(2, probe.awaitPreVote());
  probe.syncOldest();
  t.deepEqual(probe.take('prepare'), [], 'as a candidate with a later ballot');
});

for (const [name, message] of Object.entries({
  prepare: prepareAt(ballotOf(9, 3)),
  accept: acceptAt(ballotOf(9, 3), 1, 'a'),
  heartbeat: heartbeatAt(ballotOf(9, 3), 0),
})) {
  test(`a candidate gives up at the ${name} of a higher ballot`, (t) => {
    const probe = new Probe();
    probe.prepare();
    probe.receive(3, message);
    t.is(probe.group.role, 'follower');
  });
}

test('a late rejection of an earlier ballot disturbs neither a candidate nor a leader', (t) => {
  const probe = new Probe();
  const earlier = ballotFrom(probe.prepare());
  timeOut(probe);
  const ballot = ballotFrom(probe.prepare());
  const reject: Message = { type: 'reject', ballot: earlier, promised: ballotFrom(ballotOf(1, 3)) };
  probe.receive(3, reject);
  t.is(probe.group.role, 'candidate');
  probe.receive(2, { type: 'promise', ballot, chosen_through: 0, entries: [] });
  probe.receive(3, reject);
  t.is(probe.group.role, 'leader');
});

test('a candidate needs no majority of a configuration whose instances a promise reports as chosen', (t) => {
  const next = { ...configurationOf([1, 4, 5]), chosen_at: 1, from: 1 + MEMBERS_DELAY };
  const probe = new Probe({}, { ...EMPTY, chosen_through: 1, configurations: [...EMPTY.configurations, next] });
  const granted = probe.awaitPreVote();
  for (const from of [2, 4]) probe.receive(from, granted);
  probe.sync();
  probe.receive(4, { type: 'promise', ballot: probe.group.ballot, chosen_through: next.from, entries: [] });
  t.is(probe.group.role, 'leader');
});

test('a new leader serves only after it has fetched the values that a promise reports as chosen', (t) => {
  const probe = new Probe();
  probe.lead([], 1);
  probe.grant();
  t.false(probe.master);
  probe.receive(2, { type: 'learn', entries: [entryAt(1, ballotOf(1, 2), 'a')] });
  probe.sync();
  t.true(probe.master);
});

test('a new leader at once asks the member that reported chosen values, whatever it has fetched before', (t) => {
  const probe = new Probe(NO_JITTER);
  probe.receive(3, heartbeatAt(ballotOf(1, 3), 5));
  probe.sync();
  const ballot = ballotFrom(probe.prepare());
  t.deepEqual(probe.askedToFetch(), [3, 2], 'one fetch has timed out, and another is in flight');
  probe.receive(2, { type: 'promise', ballot, chosen_through: 5, entries: [] });
  t.deepEqual(probe.askedToFetch(), [2]);
});

test('a new leader proposes at most MEMBERS_DELAY instances above its commit index', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead([entryAt(MEMBERS_DELAY + 5, ballotOf(1, 2), 'far')]));
  t.is(probe.proposed().at(-1), MEMBERS_DELAY);
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  t.deepEqual(probe.proposed(), [MEMBERS_DELAY + 1]);
});

test('a leader lets go of the values of phase 1 once their instances are applied', async (t) => {
  const probe = new Probe();
  const values: WeakRef<Uint8Array>[] = [];
  const watchedEntry = (instance: number) => {
    const entry = entryAt(instance, ballotOf(1, 2), 'a');
    values.push(new WeakRef(entry.value));
    return entry;
  };
  const ballot = ballotFrom(probe.lead([1, 2, 3].map(watchedEntry), 2));
  probe.receive(2, { type: 'learn', entries: [1, 2].map((instance) => entryAt(instance, ballotOf(1, 2), 'a')) });
  probe.receive(2, { type: 'accepted', ballot, instances: [3] });
  probe.sync();
  probe.take('accept');
  probe.written.length = 0;
  t.is(await countSurvivors(values, 0), 0);
  like(t, probe.group, { role: 'leader', applied_through: 3 });
});

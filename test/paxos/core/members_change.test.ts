/** Tests how a leader adds, promotes, replaces and removes members. */
import test from 'ava';
import { ballotFrom, MEMBER_ID_MAX, NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { MEMBERS_DELAY } from '../../../src/ts/paxos/core/members.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { CoreOptions, MembersChange, Message } from '../../../src/ts/paxos/core/types.js';
import { membershipOf } from '../../../src/ts/paxos/core/value.js';
import { like } from '../../support/like.js';
import {
  acceptAt,
  ballotOf,
  configurationOf,
  EMPTY,
  emptyOf,
  entryAt,
  heartbeatAt,
  memberOf,
  membersEntryAt,
  NO_JITTER,
  Probe,
  prepareAt,
} from './probe.js';

/** The instance at which a configuration that was chosen at instance 1 takes effect. */
const EFFECTIVE_AT = 1 + MEMBERS_DELAY;

/** A leader with simulated peers. */
class LeaderWithPeers {
  readonly probe: Probe;
  #ids = 100;

  constructor(...initial_members: readonly number[]) {
    this.probe = new Probe({}, emptyOf(...initial_members));
    this.probe.lead();
  }

  ask(change: MembersChange): void {
    this.#ids += 1;
    this.probe.step({ type: 'change_members', id: this.#ids, deadline_ms: this.probe.now_ms + 10_000, change });
  }

  /** Runs 40 ticks in which the peers in `alive` promise, accept, grant and apply everything that the leader sends. */
  run(...alive: readonly number[]): void {
    const { probe } = this;
    for (let turn = 0; turn < 40; turn += 1) {
      probe.sync();
      for (const { ballot } of probe.take('prepare').slice(0, 1)) {
        const promise: Message = { type: 'promise', ballot, chosen_through: 0, entries: [] };
        for (const from of alive) probe.receive(from, promise);
      }
      const accepts = probe.take('accept');
      for (const { ballot, instance } of accepts) {
        for (const from of alive) probe.receive(from, { type: 'accepted', ballot, instances: [instance] });
      }
      probe.pass(20);
      for (const { ballot, sent_at_ms } of probe.take('heartbeat')) {
        // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
        const { applied_through: instance, chain } = probe.group;
        const reply = { ballot, sent_at_ms, granted: true, instance, chain };
        for (const from of alive) probe.receive(from, { type: 'heartbeat_reply', ...reply });
      }
    }
  }
}

/** The leader of a group with a single member. */
function singleLeader(options: Partial<CoreOptions> = {}): Probe {
  const probe = new Probe(options, emptyOf(1));
  while (probe.group.role !== 'leader') {
    probe.pass(20);
    probe.sync();
  }
  return probe;
}

test('an idle leader proposes no-ops up to and including the first instance of a new configuration', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'add_learner', member: memberOf(4) });
  cluster.run(2);
  const { probe } = cluster;
  t.deepEqual(probe.members, [`1 2 3 (4) chosen at 1 from ${EFFECTIVE_AT}`]);
  t.deepEqual(probe.answered, [101]);
  t.is(probe.group.applied_through, EFFECTIVE_AT);
  probe.propose(1, 'a');
  const accepts = probe.take('accept').map(({ instance }) => instance);
  t.deepEqual(
    accepts,
    [EFFECTIVE_AT + 1, EFFECTIVE_AT + 1, EFFECTIVE_AT + 1],
    'the accept goes to all peers, including the learner',
  );
});

test('refuses a second change until the first one is complete', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'add_learner', member: memberOf(4) });
  cluster.ask({ type: 'remove', id: 3 });
  cluster.probe.step({ type: 'flush' });
  cluster.ask({ type: 'remove', id: 3 });
  t.deepEqual(cluster.probe.refused, ['102 MEMBERS_PENDING', '103 MEMBERS_PENDING']);
  cluster.run(2);
  cluster.ask({ type: 'remove', id: 3 });
  cluster.run(2);
  t.deepEqual(cluster.probe.answered, [101, 104]);
  t.is(cluster.probe.members.at(-1), `1 2 (4) chosen at ${EFFECTIVE_AT + 1} from ${EFFECTIVE_AT + 1 + MEMBERS_DELAY}`);
});

test('refuses invalid changes', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  const changes: readonly MembersChange[] = [
    { type: 'add_learner', member: memberOf(3) },
    { type: 'promote', id: 2 },
    { type: 'promote', id: 9 },
    { type: 'remove', id: 9 },
    { type: 'replace', id: 9, by: memberOf(4) },
    { type: 'replace', id: 3, by: memberOf(2) },
    { type: 'replace', id: 3, by: memberOf(3) },
    { type: 'add_learner', member: memberOf(65_536) },
    { type: 'add_learner', member: { ...memberOf(4), incarnation: 'none' } },
  ];
  for (const change of changes) cluster.ask(change);
  t.deepEqual(
    cluster.probe.refused.map((text) => text.split(' ')[1]),
    changes.map(() => 'MEMBERS_INVALID'),
  );
  const alone = singleLeader();
  alone.step({ type: 'change_members', id: 1, deadline_ms: 9_000, change: { type: 'remove', id: 1 } });
  t.deepEqual(alone.refused, ['1 MEMBERS_INVALID'], 'the last voter cannot be removed');
  const follower = new Probe();
  follower.step({ type: 'change_members', id: 1, deadline_ms: 9, change: { type: 'remove', id: 2 } });
  t.deepEqual(follower.refused, ['1 NO_MASTER']);
});

test('refuses to make a lagging replica a voter', (t) => {
  const probe = singleLeader({ candidate_lag_max: 10 });
  for (let id = 1; id <= 20; id += 1) {
    probe.propose(id, 'a');
    probe.sync();
  }
  probe.step({
    type: 'change_members',
    id: 90,
    deadline_ms: 9_000,
    change: { type: 'replace', id: 1, by: memberOf(2) },
  });
  t.deepEqual(probe.refused, ['90 MEMBERS_LAGS']);
});

test('a promoted learner counts only for later instances, and the leader repeats phase 1', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'add_learner', member: memberOf(4) });
  cluster.run(2, 4);
  cluster.ask({ type: 'promote', id: 4 });
  cluster.probe.step({ type: 'flush' });
  const at = EFFECTIVE_AT + 1;
  cluster.probe.sync();
  const { ballot } = cluster.probe.group;
  cluster.probe.receive(4, { type: 'accepted', ballot, instances: [at] });
  t.is(cluster.probe.group.chosen_through, EFFECTIVE_AT, 'a learner does not count');
  cluster.probe.receive(2, { type: 'accepted', ballot, instances: [at] });
  cluster.probe.sync();
  t.is(cluster.probe.take('prepare').length, 3, '1 and 2 are not a majority of four');
  t.is(cluster.probe.group.role, 'candidate');
  const next = cluster.probe.group.ballot;
  cluster.probe.receive(2, { type: 'promise', ballot: next, chosen_through: at, entries: [] });
  t.is(cluster.probe.group.role, 'candidate');
  cluster.probe.receive(4, { type: 'promise', ballot: next, chosen_through: at, entries: [] });
  t.is(cluster.probe.group.role, 'leader');
});

test('the lease needs a majority of a new configuration even before that configuration takes effect', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.run(2);
  t.true(cluster.probe.master);
  cluster.ask({ type: 'replace', id: 3, by: memberOf(4) });
  cluster.probe.step({ type: 'flush' });
  cluster.probe.sync();
  const { ballot } = cluster.probe.group;
  cluster.probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  t.true(cluster.probe.master, '1 and 2 are a majority of both configurations');
  cluster.probe.pass(60);
  const sent_at_ms = cluster.probe.take('heartbeat').at(-1)?.sent_at_ms ?? 0;
  cluster.probe.pass(240);
  cluster.probe.receive(3, { type: 'heartbeat_reply', ballot, sent_at_ms, granted: true, instance: 0, chain: 0 });
  t.false(cluster.probe.master, '1 and 3 are not a majority of the new configuration');
  cluster.probe.receive(4, { type: 'heartbeat_reply', ballot, sent_at_ms, granted: true, instance: 0, chain: 0 });
  t.true(cluster.probe.master);
});

test('a removed leader transfers the leadership when the new configuration takes effect', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'remove', id: 1 });
  cluster.run(2, 3);
  t.deepEqual(cluster.probe.transfers, ['to 2']);
  t.is(
    cluster.probe.group.applied_through,
    EFFECTIVE_AT - 1,
    'it proposes nothing for the instances in which it is not a voter',
  );
  t.is(cluster.probe.group.role, 'follower');
  cluster.probe.pass(3_000);
  t.is(cluster.probe.take('prepare').length, 0);
  t.true(cluster.probe.take('pre_vote').length > 0, 'it asks whether its vote is still needed');
  cluster.probe.receive(2, { type: 'removed' });
  cluster.probe.receive(3, { type: 'removed' });
  t.true(cluster.probe.group.removed);
  t.deepEqual(cluster.probe.members.slice(-1), ['removed']);
});

test('the leader notifies a removed member, denies it a vote, and serves its fetches', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'remove', id: 3 });
  cluster.run(2);
  cluster.probe.receive(3, { type: 'pre_vote', round: 1, chosen_through: 0 });
  cluster.probe.receive(3, { type: 'prepare', chosen_through: 0, ballot: ballotFrom(ballotOf(99, 3)) });
  t.is(cluster.probe.take('removed').length, 2);
  t.deepEqual([...cluster.probe.take('pre_vote_reply'), ...cluster.probe.take('promise')], []);
  t.is(cluster.probe.group.role, 'leader');
  const fetch: Message = { type: 'fetch', from: 1, through: 1 };
  const served = cluster.probe.group.step(cluster.probe.now_ms, { type: 'message', from: 3, message: fetch });
  like(t, served[0], { type: 'serve_fetch', to: 3 });
});

test('ignores the second of two chosen changes that are based on the same configuration', (t) => {
  const cluster = new LeaderWithPeers(1, 2, 3);
  cluster.ask({ type: 'add_learner', member: memberOf(4) });
  cluster.probe.step({ type: 'flush' });
  const value = cluster.probe.take('accept')[0]?.value ?? new Uint8Array();
  t.is(membershipOf(value)?.based_on, 0);
  const follower = new Probe();
  for (const instance of [1, 2]) {
    const accept = acceptAt(ballotOf(9, 3), instance, '');
    follower.receive(3, { ...accept, value } as Message);
  }
  follower.receive(3, heartbeatAt(ballotOf(9, 3), 2));
  follower.sync();
  t.is(follower.group.applied_through, 2);
  t.deepEqual(follower.members, [`1 2 3 (4) chosen at 1 from ${EFFECTIVE_AT}`]);
});

test('a replica that is not a member yet neither campaigns nor considers itself removed', (t) => {
  const probe = new Probe({}, { ...emptyOf(2, 3), configurations: [configurationOf([2, 3])] });
  probe.pass(3_000);
  t.is(probe.group.role, 'follower');
  t.false(probe.group.removed);
  t.is(probe.group.ballot, NO_BALLOT);
});

test('a voting replica whose log lists it as a learner fetches chosen values instead of campaigning', (t) => {
  const voters = configurationOf([2, 3]);
  const members: Member[] = [...voters.members, { ...memberOf(1), role: 'learner' }];
  const probe = new Probe({}, { ...emptyOf(2, 3), configurations: [{ ...voters, members }] });
  probe.pass(3_000);
  const asked = probe.take('fetch').map(({ from }) => from);
  t.true(asked.length > 1);
  t.true(asked.every((from) => from === 1));
  t.deepEqual(probe.take('pre_vote'), []);
});

const ADD_LEARNER: MembersChange = { type: 'add_learner', member: memberOf(5) };

/** The refusals of a change by a leader that has applied 20 instances, and knows no progress of any peer. */
function refusalsOf(change: MembersChange, options: Partial<CoreOptions> = {}): string[] {
  const voters = configurationOf([1, 2, 3]);
  const members: Member[] = [...voters.members, { ...memberOf(4), role: 'learner' }];
  const probe = new Probe(options, {
    ...EMPTY,
    chosen_through: 20,
    configurations: [{ ...voters, next_id: 5, members }],
  });
  probe.lead([], 20);
  probe.change(1, change);
  return probe.refused;
}

test('a learner replaces neither itself nor an unknown member', (t) => {
  for (const id of [4, 9]) t.deepEqual(refusalsOf({ type: 'replace', id, by: memberOf(4) }), ['1 MEMBERS_INVALID']);
});

test('a new member needs an id that fits into a ballot', (t) => {
  const add = (id: number): string[] => refusalsOf({ type: 'add_learner', member: { ...memberOf(5), id } });
  t.deepEqual(add(MEMBER_ID_MAX), []);
  t.deepEqual(add(MEMBER_ID_MAX + 1), ['1 MEMBERS_INVALID']);
});

test('a new voter may lag by candidate_lag_max, and a learner by any amount', (t) => {
  t.deepEqual(refusalsOf({ type: 'promote', id: 4 }, { candidate_lag_max: 20 }), []);
  t.deepEqual(refusalsOf({ type: 'promote', id: 4 }, { candidate_lag_max: 19 }), ['1 MEMBERS_LAGS']);
  t.deepEqual(refusalsOf(ADD_LEARNER, { candidate_lag_max: 0 }), []);
});

test('a new leader refuses a change until the values of earlier leaders are chosen, since one may be a change', (t) => {
  const probe = new Probe();
  const ballot = ballotFrom(probe.lead([entryAt(1, ballotOf(1, 2), 'a')]));
  probe.change(1, ADD_LEARNER);
  probe.receive(2, { type: 'accepted', ballot, instances: [1] });
  probe.change(2, ADD_LEARNER);
  t.deepEqual(probe.refused, ['1 MEMBERS_PENDING']);
});

test('refuses a second change while the first one waits for an instance', (t) => {
  const probe = new Probe({ window_max: 1 });
  probe.lead();
  probe.propose(1, 'a');
  probe.change(2, ADD_LEARNER);
  probe.change(3, { type: 'remove', id: 3 });
  t.deepEqual(probe.refused, ['3 MEMBERS_PENDING']);
});

test('refuses a change that is chosen without effect, because that of another leader was chosen before it', (t) => {
  const probe = new Probe();
  probe.lead();
  probe.propose(1, 'a');
  probe.change(2, ADD_LEARNER);
  const own = probe.take('accept').slice(-1);
  probe.receive(3, { type: 'learn', entries: [membersEntryAt(1, ballotOf(9, 3), [1, 3]), ...own] });
  probe.sync();
  t.deepEqual(probe.refused, ['1 NOT_MASTER', '2 NOT_MASTER']);
});

/** A leader whose group has just removed member 3. `catchUp` reports that member 2 has applied all of that. */
function leaderAfterRemoval(): { probe: Probe; catchUp: () => void } {
  const configuration = { ...configurationOf([1, 2]), next_id: 4, chosen_at: 1, from: EFFECTIVE_AT };
  const probe = new Probe({}, { ...EMPTY, chosen_through: EFFECTIVE_AT, configurations: [configuration] });
  const ballot = ballotFrom(probe.lead([], EFFECTIVE_AT));
  const reply = { ballot, sent_at_ms: probe.now_ms, granted: true, instance: EFFECTIVE_AT, chain: 0 };
  return { probe, catchUp: () => probe.receive(2, { type: 'heartbeat_reply', ...reply }) };
}

test('only a leader reports a change as complete, once a majority has applied its first instance', (t) => {
  const { probe, catchUp } = leaderAfterRemoval();
  t.false(probe.group.is_change_complete);
  catchUp();
  t.true(probe.group.is_change_complete);
  probe.step({ type: 'voting', allowed: false });
  t.false(probe.group.is_change_complete);
});

for (const message of [prepareAt(ballotOf(9, 3)), acceptAt(ballotOf(9, 3), 99, 'a'), heartbeatAt(ballotOf(9, 3), 0)]) {
  test(`the leader answers the ${message.type} of a removed member with a notice once the change is complete`, (t) => {
    const { probe, catchUp } = leaderAfterRemoval();
    probe.receive(3, message);
    t.deepEqual(probe.take('removed'), [], 'the group may still need its log');
    catchUp();
    probe.receive(3, message);
    t.deepEqual(probe.take('removed'), [{ type: 'removed' }]);
  });
}

test('a replica reports its removal once, however many notices it gets', (t) => {
  const probe = new Probe();
  for (const from of [2, 3]) probe.receive(from, { type: 'removed' });
  t.deepEqual(probe.members, ['removed']);
});

test('a replica that its configuration excludes asks about its removal once in each election timeout', (t) => {
  const probe = new Probe({ election_timeout_ms: 100, ...NO_JITTER }, emptyOf(2, 3));
  probe.pass(200);
  t.is(probe.take('pre_vote').length, 4, 'twice to each peer');
});

/** A leader that has recovered a change to `ids` at instance 1, and a value at the first instance of those voters. */
function leaderWithRecoveredChange(initial_members: readonly number[], ids: readonly number[]): Probe {
  const probe = new Probe({}, emptyOf(...initial_members));
  const earlier = ballotOf(1, 2);
  probe.lead([membersEntryAt(1, earlier, ids), entryAt(EFFECTIVE_AT, earlier, 'a')]);
  return probe;
}

test('a leader proposes no recovered value for a configuration in which it is not a voter', (t) => {
  const probe = leaderWithRecoveredChange([1, 2], [2]);
  probe.receive(2, { type: 'accepted', ballot: probe.group.ballot, instances: [1] });
  t.is(probe.proposed().at(-1), EFFECTIVE_AT - 1);
});

test('a leader that is handing over proposes no recovered value to voters that have not promised', (t) => {
  const probe = leaderWithRecoveredChange([1, 2, 3], [1, 3, 4]);
  probe.step({ type: 'may_lead', allowed: false });
  probe.receive(2, { type: 'accepted', ballot: probe.group.ballot, instances: [1] });
  t.is(probe.proposed().at(-1), EFFECTIVE_AT - 1);
});

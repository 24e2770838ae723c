import test from 'ava';
import { lineLogger } from '../../../src/ts/common/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { catchUpReason, REPLICAS_MAX, replicaNumberOf, voterIds } from '../../../src/ts/paxos/core/member_ids.js';
import type { Configuration } from '../../../src/ts/paxos/core/members.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { MembersChange } from '../../../src/ts/paxos/core/types.js';
import { changeFor, type Joiner, Succession } from '../../../src/ts/paxos/membership/auto_replace.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';
import { reportOf } from '../transport/sockets.js';

const REPLICA = { id: 3, host: '127.0.0.1', paxos_port: 5_003 };
const ID = 3 + REPLICAS_MAX;
const joiner: Joiner = { replica: REPLICA, birth: reportOf(7).birth };
const next: Joiner = { replica: REPLICA, birth: reportOf(8).birth };

function member(id: number, birth: string, role: Member['role']): Member {
  return { id, birth, role, host: REPLICA.host, port: REPLICA.paxos_port, site: '' };
}

/** The founders without those left out, and others. */
function members(left_out: readonly number[], ...added: readonly Member[]): Configuration {
  const rest = INITIAL_CONFIGURATION.members.filter(({ id }) => !left_out.includes(id));
  const next_id = Math.max(INITIAL_CONFIGURATION.next_id, ...added.map(({ id }) => id + 1));
  return { chosen_at: 1, from: 65, next_id, members: [...rest, ...added] };
}

test('a replica that joins becomes a learner, then takes the place of its predecessor, and that is all', (t) => {
  const { role, ...newcomer } = member(ID, joiner.birth, 'learner');
  t.is(role, 'learner');
  t.deepEqual(changeFor(INITIAL_CONFIGURATION, joiner), { type: 'add_learner', member: newcomer });
  const learns = members([], { ...newcomer, role });
  t.like(changeFor(learns, joiner), { type: 'replace', id: 3, by: { id: ID } });
  t.is(changeFor(members([3], { ...newcomer, role: 'voter' }), joiner), null);
});

test('one that lost its disk again takes the place of the learner that it was, or of the voter', (t) => {
  const learns = members([], member(ID, joiner.birth, 'learner'));
  t.like(changeFor(learns, next), { type: 'replace', id: ID, by: { id: ID + REPLICAS_MAX, birth: next.birth } });
  const votes = members([3], member(ID, joiner.birth, 'voter'));
  t.like(changeFor(votes, next), { type: 'add_learner', member: { id: ID + REPLICAS_MAX, birth: next.birth } });
  const both = members([3], member(ID, joiner.birth, 'voter'), member(ID + REPLICAS_MAX, next.birth, 'learner'));
  t.like(changeFor(both, next), { type: 'replace', id: ID, by: { id: ID + REPLICAS_MAX } });
});

test('at a place that nobody gave to a voter nobody becomes one by itself', (t) => {
  t.is(changeFor(members([3]), joiner), null, 'it was removed, or not added yet');
  t.is(
    changeFor(members([3], member(ID, joiner.birth, 'learner')), joiner),
    null,
    'it is to follow, or to be promoted',
  );
  const lost = members([3], member(ID, next.birth, 'learner'));
  t.like(
    changeFor(lost, joiner),
    { type: 'replace', id: ID, by: { birth: joiner.birth } },
    'a learner is replaced by one',
  );
});

test('without an id that is free there is no change', (t) => {
  t.is(changeFor({ ...INITIAL_CONFIGURATION, next_id: 65_536 }, joiner), null);
});

test('the ids of a birth are those of voters of the newest members', (t) => {
  const group = (...configurations: Configuration[]): { configurations: Configuration[] } => ({ configurations });
  const learner = members([], member(ID, joiner.birth, 'learner'));
  const voter = members([3], member(ID, joiner.birth, 'voter'));
  const replaced = members([3], member(ID + REPLICAS_MAX, next.birth, 'voter'));
  const groups = [
    group(INITIAL_CONFIGURATION),
    group(INITIAL_CONFIGURATION, learner),
    group(learner, voter),
    group(voter, replaced),
  ];
  t.deepEqual(voterIds(joiner.birth, groups), [null, null, ID, null]);
  t.is(replicaNumberOf(ID), 3);
});

test('a new member says that it is not settled until its own members govern what it applies next', (t) => {
  const voter = members([3], member(ID, joiner.birth, 'voter'));
  t.is(catchUpReason([{ self: ID, configurations: [voter] }]), '');
  t.is(
    catchUpReason([{ self: 1, configurations: [INITIAL_CONFIGURATION, voter] }]),
    '',
    'the others are no less than before',
  );
  const groups = [
    { self: ID, configurations: [voter] },
    { self: ID, configurations: [INITIAL_CONFIGURATION, voter] },
  ];
  t.regex(catchUpReason(groups), /^it votes; in 1 groups it has still to apply what was chosen before/);
});

test('a learner that lags keeps no other one from its vote', (t) => {
  const slow: Joiner = { replica: { ...REPLICA, id: 2 }, birth: reportOf(9).birth };
  const SLOW_ID = 2 + REPLICAS_MAX;
  const newest = members([], member(SLOW_ID, slow.birth, 'learner'), member(ID, joiner.birth, 'learner'));
  const asked: MembersChange[] = [];
  const succession = new Succession({
    groups: [{ role: 'leader', configurations: [newest], appliedAt: () => newest.from }],
    joiners: () => [slow, joiner],
    logger: lineLogger((level, line) => level === 'warn' && t.fail(line)),
    change: (_group, change) => {
      asked.push(change);
      return Promise.reject(new PhxError('MEMBERS_LAGS', 'it lags', { retryable: true }));
    },
  });
  for (let now_ms = 0; now_ms < 2_000; now_ms += 20) succession.tick(now_ms);
  t.like(asked, [
    { type: 'replace', id: 2, by: { id: SLOW_ID } },
    { type: 'replace', id: 3, by: { id: ID } },
  ]);
  t.is(asked.length, 2);
});

test('a place without an id that is free is told of, once', (t) => {
  const lines: string[] = [];
  const succession = new Succession({
    groups: [{ role: 'leader', configurations: [{ ...INITIAL_CONFIGURATION, next_id: 65_536 }], appliedAt: () => 0 }],
    joiners: () => [joiner],
    logger: lineLogger((level, line) => (level === 'info' ? t.fail(line) : lines.push(line))),
    change: () => Promise.reject(new Error('there is nothing to change')),
  });
  for (let now_ms = 0; now_ms < 3_000; now_ms += 20) succession.tick(now_ms);
  t.is(lines.length, 1);
  t.regex(lines[0] ?? '', /^group 0: replica 3 came back on an empty disk so often/);
});

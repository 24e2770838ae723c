import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { REPLICAS_MAX } from '../../../src/ts/paxos/core/member_ids.js';
import type { Configuration } from '../../../src/ts/paxos/core/members.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { MembersChange } from '../../../src/ts/paxos/core/types.js';
import type { Joiner } from '../../../src/ts/paxos/membership/auto_replace.js';
import { configurationMismatch } from '../../../src/ts/paxos/membership/config_drift.js';
import { votersOfAll } from '../../../src/ts/paxos/membership/membership.js';
import {
  keepsMajority,
  nextChange,
  Placement,
  type PlacementParts,
} from '../../../src/ts/paxos/membership/reconfigure.js';
import { INITIAL_CONFIGURATION } from '../bootstrap/initial_state.js';
import { reportOf } from '../transport/sockets.js';

const REPLICA = { id: 4, host: '127.0.0.1', paxos_port: 5_004 };
const joiner: Joiner = { replica: REPLICA, birth: reportOf(7).birth };
const other = reportOf(8).birth;

/** The founders, and more. */
function members(...added: readonly Member[]): Configuration {
  const next_id = Math.max(INITIAL_CONFIGURATION.next_id, ...added.map(({ id }) => id + 1));
  return { chosen_at: 1, from: 65, next_id, members: [...INITIAL_CONFIGURATION.members, ...added] };
}

function member(id: number, birth: string, role: Member['role']): Member {
  return { id, birth, role, host: REPLICA.host, port: REPLICA.paxos_port, site: '' };
}

const learner = member(4, joiner.birth, 'learner');
const voter = member(4, joiner.birth, 'voter');

test('a place gets a learner, then a voter, or none, one change after the other', (t) => {
  t.like(nextChange(INITIAL_CONFIGURATION, 4, 'voter', joiner), {
    type: 'change',
    change: { type: 'add_learner', member: { id: 4 } },
  });
  t.deepEqual(nextChange(members(learner), 4, 'voter', joiner), { type: 'change', change: { type: 'promote', id: 4 } });
  t.deepEqual(nextChange(members(voter), 4, 'voter', null), { type: 'done' });
  t.deepEqual(nextChange(members(learner), 4, 'learner', null), { type: 'done' });
  t.like(nextChange(members(voter), 4, 'learner', null), { type: 'refused' });
  t.deepEqual(nextChange(INITIAL_CONFIGURATION, 4, 'none', joiner), { type: 'done' });
  t.deepEqual(nextChange(members(voter), 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 } });
});

test('a voter goes before the learner that was to come in its place, so that nobody does by itself', (t) => {
  const both = members(member(4 + REPLICAS_MAX, other, 'learner'), voter);
  t.deepEqual(nextChange(both, 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 } });
  const rest = members(member(4 + REPLICAS_MAX, other, 'learner'));
  t.deepEqual(nextChange(rest, 4, 'none', null), { type: 'change', change: { type: 'remove', id: 4 + REPLICAS_MAX } });
});

test('only a replica that is there and joins becomes a member; one that lost its disk takes the place of the learner', (t) => {
  t.like(nextChange(INITIAL_CONFIGURATION, 4, 'voter', null), { type: 'waits' });
  t.like(nextChange(members(learner), 4, 'voter', null), { type: 'waits' });
  const change = { type: 'replace', id: 4, by: { id: 4 + REPLICAS_MAX, birth: other } };
  t.like(nextChange(members(learner), 4, 'voter', { ...joiner, birth: other }), { type: 'change', change });
  const full = { ...INITIAL_CONFIGURATION, next_id: 65_536 };
  t.like(nextChange(full, 4, 'voter', joiner), { type: 'refused' });
});

test('voters come and go only where the others that answer are a majority before and after', (t) => {
  const promote = { type: 'promote', id: 9 } as const;
  const remove = { type: 'remove', id: 1 } as const;
  const kept = (voters: number[], present: number[], change: MembersChange): boolean =>
    keepsMajority(voters, new Set(present), change);
  t.true(kept([1, 2, 3], [1, 2, 3], promote));
  t.false(kept([1, 2, 3], [1, 2], promote), 'the new one would have to vote, and may not yet');
  t.true(kept([1, 2, 3, 4], [1, 2, 3], promote));
  t.true(kept([1], [1], promote), 'there is no other way to a second one');
  t.true(kept([1, 2, 3], [2, 3], remove), 'one that is down may go');
  t.true(kept([1, 2, 3], [1, 2, 3], remove));
  t.false(kept([1, 2, 3], [1, 2], remove));
  t.false(kept([1, 2, 3, 4], [1, 2, 3], remove), 'two of three would be left, two of four before all have let it go');
  t.false(kept([1, 2], [1, 2], remove));
  t.true(kept([1, 2], [1], { type: 'remove', id: 9 }), 'learners come and go');
});

/** Groups that this replica leads, with what is asked of them. */
function placement(groups: Configuration[], parts: Partial<PlacementParts> = {}, has_lease = true) {
  const asked: [number, MembersChange][] = [];
  const made = new Placement({
    place: 1,
    groups: groups.map((newest) => ({
      role: 'leader',
      configurations: [newest],
      appliedAt: () => 100,
      isResponsive: (id) => id !== 3,
      isMaster: () => has_lease,
    })),
    joiners: () => [joiner],
    isConfigured: () => true,
    isConnected: () => true,
    logger: SILENT_LOGGER,
    monotonic_ms: () => 0,
    change: (group, change) => {
      asked.push([group, change]);
      return Promise.resolve();
    },
    handOver: () => Promise.resolve(0),
    ...parts,
  });
  return { made, asked };
}

test('what was begun in one group is done in the others, whoever is down: it votes only once it does in all', async (t) => {
  const waiting = placement([members(learner), members(learner)]);
  const outcomes = await waiting.made.bring(4, 'voter');
  t.like(outcomes.get(0), { type: 'waits', why: 'only 2 of 3 voters answer: the group might stand still' });
  t.deepEqual(waiting.asked, []);
  const begun = placement([members(voter), members(learner)]);
  t.like(await begun.made.bring(4, 'voter').then((all) => all.get(1)), { type: 'changed' });
  t.deepEqual(begun.asked, [[1, { type: 'promote', id: 4 }]]);
});

test('a single voter gets a second one only where that has caught up in all groups: both are needed then', async (t) => {
  const alone = (...added: readonly Member[]): Configuration => {
    const conf = members(...added);
    return { ...conf, members: conf.members.filter(({ id }) => id === 1 || id === 4) };
  };
  const early = placement([alone(learner), alone()]);
  t.deepEqual(await early.made.bring(4, 'voter').then((all) => all.get(0)), {
    type: 'waits',
    why: 'replica 4 has not caught up in all groups',
  });
  t.like(early.asked, [[1, { type: 'add_learner' }]]);
  const lost = placement([alone(learner), alone(member(4, other, 'voter'))]);
  t.like(await lost.made.bring(4, 'voter').then((all) => all.get(0)), { type: 'waits' });
  const ready = placement([alone(learner), alone(voter)]);
  t.like(await ready.made.bring(4, 'voter').then((all) => all.get(0)), { type: 'changed' });
});

test('one that comes has no vote before it has one in all groups: nobody waits for its word', (t) => {
  const nobody = new Set<string>();
  t.is(votersOfAll([members(voter), members(learner), INITIAL_CONFIGURATION], nobody), 3);
  t.is(votersOfAll([members(voter), members(member(4 + REPLICAS_MAX, other, 'voter'))], nobody), 4);
  t.is(votersOfAll([members(voter), members(voter)], new Set([joiner.birth])), 3, 'it says that it has none yet');
  t.is(votersOfAll([], nobody), 0);
});

test('a voter that has just gone does not count, though it answered a moment ago', async (t) => {
  const gone = placement([members(learner)], { isConnected: (place) => place !== 2 });
  const outcomes = await gone.made.bring(4, 'voter');
  t.like(outcomes.get(0), { type: 'waits', why: 'only 1 of 3 voters answer: the group might stand still' });
  t.deepEqual(gone.asked, []);
});

test('a leader whose lease is over does not say that a group is as wanted: another one may have changed it', async (t) => {
  const deposed = placement([members(voter)], {}, false);
  t.like((await deposed.made.bring(4, 'voter')).get(0), { type: 'waits' });
  const leading = placement([members(voter)]);
  t.deepEqual((await leading.made.bring(4, 'voter')).get(0), { type: 'done' });
});

test('a replica that is to go hands over first, and leaves the change to others', async (t) => {
  let handed_over = 0;
  const { made, asked } = placement([INITIAL_CONFIGURATION, members(voter)], {
    place: 4,
    handOver: () => {
      handed_over += 1;
      return Promise.resolve(1);
    },
  });
  const outcomes = await made.bring(4, 'none');
  t.deepEqual([...outcomes.keys()], [1]);
  t.is(handed_over, 1);
  t.deepEqual(asked, []);
});

test('refusals are told, and one call is made at a time', async (t) => {
  const refuse = (code: 'MEMBERS_LAGS' | 'MEMBERS_INVALID', retryable: boolean) => () =>
    Promise.reject(new PhxError(code, 'no', { retryable }));
  const lagging = placement([INITIAL_CONFIGURATION], { change: refuse('MEMBERS_LAGS', true) });
  const first = lagging.made.bring(4, 'voter');
  await t.throwsAsync(lagging.made.bring(4, 'voter'), { code: 'MEMBERS_PENDING' });
  t.deepEqual((await first).get(0), { type: 'waits', why: 'MEMBERS_LAGS: no' });
  const invalid = placement([INITIAL_CONFIGURATION], { change: refuse('MEMBERS_INVALID', false) });
  t.deepEqual((await invalid.made.bring(4, 'voter')).get(0), { type: 'refused', why: 'MEMBERS_INVALID: no' });
  const unknown = placement([INITIAL_CONFIGURATION], { isConfigured: () => false });
  t.like((await unknown.made.bring(4, 'voter')).get(0), { type: 'refused' });
});

test('what the configuration has and the groups have not is named, and the other way round', (t) => {
  const replicas = [1, 2, 3].map((id) => ({ ...REPLICA, id }));
  t.is(configurationMismatch([INITIAL_CONFIGURATION, INITIAL_CONFIGURATION], replicas), '');
  t.is(
    configurationMismatch([INITIAL_CONFIGURATION, members(voter)], replicas),
    'replica 4 is a member of groups, and not in the configuration',
  );
  t.is(
    configurationMismatch([INITIAL_CONFIGURATION, members(voter)], [...replicas, REPLICA]),
    'replica 4 is a member of 1 of 2 groups',
  );
  t.is(
    configurationMismatch([INITIAL_CONFIGURATION], [...replicas, REPLICA]),
    'replica 4 is in the configuration, and no member of any group',
  );
});
